package kafka_test

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// No response has a tagged field, so none has one that its version lacks. kmsg encodes a tagged field in every flexible
// version if its value is not the default, and Go's zero value often is not. Java and librdkafka fail on such a tag.
func TestResponsesHaveNoTags(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	c := dialRaw(t, n)
	for _, offered := range askRaw[*kmsg.ApiVersionsResponse](c, &kmsg.ApiVersionsRequest{}).ApiKeys {
		for version := offered.MinVersion; version <= offered.MaxVersion; version++ {
			for _, name := range []string{"a", "not valid"} {
				req := kmsg.RequestForKey(offered.ApiKey)
				fillRequest(reflect.ValueOf(req).Elem(), name)
				switch r := req.(type) {
				case *kmsg.ProduceRequest:
					req = produceRequest(name, sealed(batchOf(valued("x")...)), nil)
				case *kmsg.CreateTopicsRequest:
					r.ValidateOnly, r.Topics = true, append(r.Topics, topicWith("new", 1))
				case *kmsg.DescribeConfigsRequest:
					r.Resources[0].ResourceType, r.Resources[0].ConfigNames = kmsg.ConfigResourceTypeTopic, nil
				}
				if req.SetVersion(version); !req.IsFlexible() { // its encoding has no place for tags
					continue
				}
				if n.Catalog.State().Stream("a") == nil {
					c.create("a", 1)
				}
				one := dialRaw(t, n)
				one.send(req)
				resp, body := req.ResponseKind(), one.frame()[4:]
				if _ = one.Close(); req.Key() != kmsg.ApiVersions.Int16() {
					body = bytes.TrimPrefix(body, []byte{0}) // the number of tags in the header
				}
				if err := resp.ReadFrom(body); err != nil || !bytes.Equal(resp.AppendTo(nil), body) {
					t.Fatalf("%T v%d is not encoded canonically: %v", resp, version, err)
				}
				for _, where := range tagged(resp, reflect.ValueOf(resp).Elem()) {
					t.Errorf("version %d about %q: %s has a tagged field", version, name, where)
				}
			}
		}
	}
}

// fillRequest gives each list one item and sets each string to name, so that the response has its nested structures.
func fillRequest(v reflect.Value, name string) {
	if d, ok := v.Addr().Interface().(interface{ Default() }); ok {
		d.Default()
	}
	switch v.Kind() {
	case reflect.String:
		v.SetString(name)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillRequest(v.Elem(), name)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fillRequest(v.Index(0), name)
	case reflect.Struct:
		for field, value := range v.Fields() {
			if field.IsExported() {
				fillRequest(value, name)
			}
		}
	}
}

// tagged names the structures in v, a part of resp, that are encoded with tags. kmsg does not say which fields are
// tagged, so this adds 127 empty tags of two bytes each: if there was one already, their count needs one more byte.
func tagged(resp kmsg.Response, v reflect.Value) (names []string) {
	switch v.Kind() {
	case reflect.Slice:
		for _, item := range v.Seq2() {
			names = append(names, tagged(resp, item)...)
		}
	case reflect.Struct:
		for _, value := range v.Fields() {
			tags, is := value.Addr().Interface().(*kmsg.Tags)
			if !is {
				names = append(names, tagged(resp, value)...)
				continue
			}
			unknown, before := tags.Len(), len(resp.AppendTo(nil))
			for key := range uint32(127) {
				tags.Set(key, nil)
			}
			if unknown > 0 || len(resp.AppendTo(nil)) == before+2*127+1 {
				names = append(names, v.Type().Name())
			}
			*tags = kmsg.Tags{}
		}
	}
	return names
}

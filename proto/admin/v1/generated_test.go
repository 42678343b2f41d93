package adminv1_test

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

var update = flag.Bool("update", false, "write the references of the gRPC APIs")

// api is one of the gRPC APIs.
type api struct {
	dir, pkg  string
	reference string // the page that has its tables
	files     []protoreflect.FileDescriptor
}

var apis = []api{
	{".", "tidewire.admin.v1", "../../../docs/reference/admin-api.md", []protoreflect.FileDescriptor{adminv1.File_admin_v1_stream_proto, adminv1.File_admin_v1_node_proto,
		adminv1.File_admin_v1_config_proto, adminv1.File_admin_v1_cluster_proto, adminv1.File_admin_v1_access_proto, adminv1.File_admin_v1_consumer_proto,
		adminv1.File_admin_v1_consumeradmin_proto,
		adminv1.File_admin_v1_finding_proto, adminv1.File_admin_v1_quota_proto, adminv1.File_admin_v1_backup_proto, adminv1.File_admin_v1_mirror_proto,
		adminv1.File_admin_v1_source_proto, adminv1.File_admin_v1_client_proto,
		adminv1.File_admin_v1_autopilot_proto, adminv1.File_admin_v1_forecast_proto, adminv1.File_admin_v1_partition_proto,
		adminv1.File_admin_v1_upgrade_proto, adminv1.File_admin_v1_event_proto}},
	{"../../log/v1", "tidewire.log.v1", "../../../docs/reference/log-api.md", []protoreflect.FileDescriptor{logv1.File_log_v1_log_proto}},
}

// each runs a test for each API.
func each(t *testing.T, test func(*testing.T, api)) {
	for _, a := range apis {
		t.Run(a.pkg, func(t *testing.T) { test(t, a) })
	}
}

// described returns the .proto files, with their comments, as they were when the code was generated.
func (a api) described(t *testing.T) []*descriptorpb.FileDescriptorProto {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(a.dir, "descriptor.binpb"))
	if err != nil {
		t.Fatal(err)
	}
	var set descriptorpb.FileDescriptorSet
	if err := proto.Unmarshal(b, &set); err != nil {
		t.Fatal(err)
	}
	return set.File
}

// The hash shows whether a .proto file was changed without `make generate`. The test does not generate the code again, because it would
// have to download tools. The compiled code must match the same files.
func TestGeneratedIsCurrent(t *testing.T) { each(t, testGeneratedIsCurrent) }

func testGeneratedIsCurrent(t *testing.T, a api) {
	files, err := filepath.Glob(filepath.Join(a.dir, "*.proto"))
	if err != nil || len(files) == 0 {
		t.Fatal(files, err)
	}
	sum := sha256.New()
	for _, f := range files {
		text, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(sum, "%s %d\n%s", filepath.Base(f), len(text), text)
	}
	recorded, err := os.ReadFile(filepath.Join(a.dir, "generated.sum"))
	if err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprintf("%x\n", sum.Sum(nil)); got != string(recorded) {
		t.Error("a .proto file was changed, but the Go code was not generated again: run make generate")
	}
	compiled := map[string]protoreflect.FileDescriptor{}
	for _, f := range a.files {
		compiled[f.Path()] = f
	}
	if len(compiled) != len(files) {
		t.Errorf("there are %d files, but this test knows %d", len(files), len(compiled))
	}
	for _, f := range a.described(t) {
		f.SourceCodeInfo = nil
		if code := compiled[f.GetName()]; code == nil || !proto.Equal(protodesc.ToFileDescriptorProto(code), f) {
			t.Errorf("%s and its Go code differ: run make generate", f.GetName())
		}
	}
}

// element is a part of the API that has a name and perhaps a comment.
type element struct {
	kind, name, typ, comment string
	number                   int32
}

// elements returns the parts of a file in their order.
func elements(f *descriptorpb.FileDescriptorProto) (all []element) {
	comments := map[string]string{}
	for _, l := range f.GetSourceCodeInfo().GetLocation() {
		comments[fmt.Sprint(l.Path)] = strings.Join(strings.Fields(l.GetLeadingComments()), " ")
	}
	short := func(s string) string { return strings.TrimPrefix(s, "."+f.GetPackage()+".") }
	for i, s := range f.Service {
		all = append(all, element{kind: "service", name: s.GetName(), comment: comments[fmt.Sprint([]int32{6, int32(i)})]})
		for j, m := range s.Method {
			all = append(all, element{kind: "rpc", name: m.GetName(), typ: short(m.GetInputType()) + " " + short(m.GetOutputType()),
				comment: comments[fmt.Sprint([]int32{6, int32(i), 2, int32(j)})]})
		}
	}
	for i, m := range f.MessageType {
		all = append(all, element{kind: "message", name: m.GetName(), comment: comments[fmt.Sprint([]int32{4, int32(i)})]})
		for j, fd := range m.Field {
			typ := strings.ToLower(strings.TrimPrefix(fd.GetType().String(), "TYPE_"))
			if fd.GetTypeName() != "" {
				typ = strings.TrimPrefix(short(fd.GetTypeName()), ".")
			}
			if fd.GetLabel() == descriptorpb.FieldDescriptorProto_LABEL_REPEATED {
				typ = "list of " + typ
			}
			all = append(all, element{kind: "field", name: fd.GetName(), typ: typ, number: fd.GetNumber(),
				comment: comments[fmt.Sprint([]int32{4, int32(i), 2, int32(j)})]})
		}
	}
	return all
}

// TestStyle checks what a linter would check: each RPC has its own request and
// response, named after it; everything has a comment; and field numbers have no gaps.
func TestStyle(t *testing.T) { each(t, testStyle) }

func testStyle(t *testing.T, a api) {
	used := map[string]string{}
	for _, f := range a.described(t) {
		if f.GetPackage() != a.pkg {
			t.Errorf("%s: package %s", f.GetName(), f.GetPackage())
		}
		next := int32(1)
		for _, e := range elements(f) {
			switch e.kind {
			case "service":
				if !strings.HasSuffix(e.name, "Service") {
					t.Errorf("service %s does not end in Service", e.name)
				}
			case "rpc":
				if e.typ != e.name+"Request "+e.name+"Response" {
					t.Errorf("rpc %s has the messages %s", e.name, e.typ)
				}
				if used[e.typ] != "" {
					t.Errorf("rpc %s shares its messages with %s", e.name, used[e.typ])
				}
				used[e.typ] = e.name
			case "message":
				next = 1
			case "field":
				if e.number != next {
					t.Errorf("%s: field %s has number %d, expected %d", f.GetName(), e.name, e.number, next)
				}
				next = e.number + 1
				if e.name != strings.ToLower(e.name) {
					t.Errorf("field %s is not lower_snake_case", e.name)
				}
			}
			wrapper := e.kind == "message" && (strings.HasSuffix(e.name, "Request") || strings.HasSuffix(e.name, "Response"))
			if e.comment == "" && !wrapper {
				t.Errorf("%s: %s %s has no comment", f.GetName(), e.kind, e.name)
			}
		}
	}
}

// The tables in the references are generated from the .proto files.
func TestReferenceIsCurrent(t *testing.T) { each(t, testReferenceIsCurrent) }

func testReferenceIsCurrent(t *testing.T, a api) {
	var b strings.Builder
	files := a.described(t)
	slices.SortFunc(files, func(x, y *descriptorpb.FileDescriptorProto) int { return strings.Compare(y.GetName(), x.GetName()) })
	cell := func(s string) string { return strings.ReplaceAll(s, "|", `\|`) }
	writeServices(&b, files)
	for _, f := range files {
		for _, e := range elements(f) {
			switch e.kind {
			case "service":
				fmt.Fprintf(&b, "## %s\n\n%s\n", e.name, e.comment)
			case "rpc":
				in, _, _ := strings.Cut(e.typ, " ")
				fmt.Fprintf(&b, "\n- **%s** (%s): %s\n", e.name, in, e.comment)
			case "message":
				fmt.Fprintf(&b, "\n### %s\n\n", e.name)
				if e.comment != "" {
					fmt.Fprintf(&b, "%s\n\n", e.comment)
				}
				if i := slices.IndexFunc(f.MessageType, func(m *descriptorpb.DescriptorProto) bool { return m.GetName() == e.name }); len(f.MessageType[i].Field) > 0 {
					b.WriteString("| field | type | meaning |\n|---|---|---|\n")
				} else {
					b.WriteString("No fields.\n")
				}
			case "field":
				fmt.Fprintf(&b, "| %s | %s | %s |\n", e.name, cell(e.typ), cell(e.comment))
			}
		}
		b.WriteString("\n")
	}
	const mark = "<!-- from here on made by make generate -->\n\n"
	page, err := os.ReadFile(a.reference)
	if err != nil {
		t.Fatal(err)
	}
	head, tables, ok := strings.Cut(string(page), mark)
	if !ok {
		t.Fatalf("%s lacks the line %s", a.reference, mark)
	}
	want := strings.TrimRight(b.String(), "\n") + "\n"
	if *update {
		if err := os.WriteFile(a.reference, []byte(head+mark+want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if tables != want {
		t.Errorf("%s does not match the .proto files: run make generate", a.reference)
	}
}

// writeServices writes a table of the services and their files, if there are several.
func writeServices(b *strings.Builder, files []*descriptorpb.FileDescriptorProto) {
	var rows []string
	for _, f := range files {
		for _, s := range f.Service {
			name := s.GetName()
			rows = append(rows, fmt.Sprintf("| [%s](#%s) | `proto/%s` |\n", name, strings.ToLower(name), f.GetName()))
		}
	}
	if len(rows) < 2 {
		return
	}
	slices.Sort(rows)
	fmt.Fprintf(b, "## Services\n\n| service | file |\n|---|---|\n%s\n", strings.Join(rows, ""))
}

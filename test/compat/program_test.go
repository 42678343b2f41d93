package compat

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"slices"
	"strings"
)

// program is Go source that uses each released name with its released type, and implements each released interface.
type program struct {
	imports map[string]string // names by path
	body    strings.Builder
	used    map[types.Type]bool // the unexported types that it has used
}

func programFor(released []*types.Package) string {
	p := &program{imports: make(map[string]string), used: make(map[types.Type]bool)}
	for _, pkg := range released {
		for _, o := range exportedBy(pkg) {
			p.object(p.qualify(pkg)+"."+o.Name(), o)
		}
	}
	source := "package program\n"
	for path, name := range p.imports {
		source += fmt.Sprintf("import %s %q\n", name, path)
	}
	return source + p.body.String()
}

func (p *program) qualify(pkg *types.Package) string {
	p.imports[pkg.Path()] = strings.NewReplacer(module+"/", "_", "/", "_", ".", "_", "-", "_").Replace(pkg.Path())
	return p.imports[pkg.Path()]
}

func (p *program) name(t types.Type) string        { return "(" + types.TypeString(t, p.qualify) + ")" }
func (p *program) line(format string, args ...any) { fmt.Fprintf(&p.body, format+"\n", args...) }

func (p *program) object(name string, o types.Object) {
	t := o.Type()
	if generic, ok := t.(interface{ TypeParams() *types.TypeParamList }); ok && generic.TypeParams().Len() > 0 {
		var declared, given []string
		for param := range generic.TypeParams().TypeParams() {
			declared, given = append(declared, param.String()+" "+p.name(types.NewInterfaceType(nil, []types.Type{param.Constraint()}))), append(given, param.String())
		}
		name += "[" + strings.Join(given, ", ") + "]"
		p.line("func _[%s]() {", strings.Join(declared, ", "))
	} else {
		p.line("func _() {")
	}
	switch o := o.(type) {
	case *types.TypeName:
		p.namedType(name, o)
	case *types.Const: // apidiff compares the value only if it recognises the type
		if _, named := types.Unalias(t).(*types.Named); named {
			p.line("_ = map[bool]int{false: 0, %s == %s: 1}", name, o.Val().ExactString())
		}
		if types.Default(t) == t {
			p.value(name, t)
		} else {
			p.line("type other %s; const _ other = %s", p.widest(o), name)
		}
	case *types.Var:
		p.value("(&"+name+")", types.NewPointer(t))
	case *types.Func:
		f := o.Signature()
		p.value(name, types.NewSignatureType(nil, nil, nil, f.Params(), f.Results(), f.Variadic()))
	}
	p.line("}")
}

// widest returns a type that holds an untyped constant.
func (p *program) widest(c *types.Const) string {
	if c.Type().Underlying().(*types.Basic).Info()&types.IsNumeric != 0 {
		return "float64"
	}
	return p.name(types.Default(c.Type()))
}

func (p *program) namedType(name string, o *types.TypeName) {
	t := o.Type()
	p.members("new("+name+")", types.NewPointer(t))
	p.members("func() (_ "+name+") { return }()", t) // not addressable
	if _, isStruct := t.Underlying().(*types.Struct); !isStruct && nameable(t.Underlying()) && !strings.HasSuffix(name, "ServiceClient") {
		under := t.Underlying()
		if i, ok := under.(*types.Interface); ok { // without the names of embedded interfaces
			under = types.NewInterfaceType(slices.Collect(i.Methods()), nil)
		}
		p.line("_ = (*%s)(new(%s))", name, p.name(under))
	}
	if types.Comparable(t) {
		p.line("var _ map[%s]bool", name)
	}
}

// value checks that an expression has a type. If programs cannot name the type, it checks what they can do with it.
func (p *program) value(expr string, t types.Type) {
	f, isFunc := t.(*types.Signature)
	switch {
	case nameable(t):
		p.line("var _ %s = %s", p.name(t), expr)
	case isFunc && nameable(f.Params()) && !f.Variadic() && f.Results().Len() == 1:
		var args []string
		for v := range f.Params().Variables() {
			args = append(args, "*new"+p.name(v.Type()))
		}
		p.value(expr+"("+strings.Join(args, ", ")+")", f.Results().At(0).Type())
	default:
		p.line("_ = %s", expr)
		if named, ok := pointee(t).(*types.Named); ok && !isInternal(named.Obj().Pkg().Path()) && !p.used[named] {
			p.used[named] = true
			p.members(expr, t)
		}
	}
}

func (p *program) members(expr string, t types.Type) {
	for _, m := range methodsOf(t) {
		p.value(expr+"."+m.Name(), m.Type())
	}
	if pointee(t) != t {
		for _, f := range fieldsOf(pointee(t)) {
			p.value("(&"+expr+"."+f.Name()+")", types.NewPointer(f.Type()))
		}
	}
}

func pointee(t types.Type) types.Type {
	if p, ok := t.(*types.Pointer); ok {
		return p.Elem()
	}
	return t
}

// nameable reports whether another module can write a type.
func nameable(t types.Type) bool {
	switch t := t.(type) {
	case *types.TypeParam:
	case interface{ Obj() *types.TypeName }:
		return t.Obj().Pkg() == nil || t.Obj().Exported() && !isInternal(t.Obj().Pkg().Path())
	case *types.Map:
		return nameable(t.Key()) && nameable(t.Elem())
	case interface{ Elem() types.Type }:
		return nameable(t.Elem())
	case *types.Signature:
		return nameable(t.Params()) && nameable(t.Results())
	case *types.Tuple:
		return !slices.ContainsFunc(slices.Collect(t.Variables()), func(v *types.Var) bool { return !nameable(v.Type()) })
	case *types.Interface:
		return !slices.ContainsFunc(slices.Collect(t.Methods()), func(m *types.Func) bool { return !m.Exported() || !nameable(m.Type()) })
	}
	return true
}

func exportedBy(p *types.Package) (all []types.Object) {
	for _, name := range p.Scope().Names() {
		if token.IsExported(name) {
			all = append(all, p.Scope().Lookup(name))
		}
	}
	return all
}

// fieldsOf returns the exported fields of a struct, also those of embedded structs.
func fieldsOf(t types.Type) (all []types.Object) {
	if s, ok := t.Underlying().(*types.Struct); ok {
		for f := range s.Fields() {
			if all = append(all, f); f.Embedded() {
				all = append(all, fieldsOf(pointee(f.Type()))...)
			}
		}
	}
	return slices.DeleteFunc(all, func(f types.Object) bool {
		selected, _, _ := types.LookupFieldOrMethod(t, true, nil, f.Name())
		return selected != f
	})
}

func methodsOf(t types.Type) (all []types.Object) {
	for m := range types.NewMethodSet(t).Methods() {
		if m.Obj().Exported() {
			all = append(all, m.Obj())
		}
	}
	return all
}

// packagesByPath implements types.Importer.
type packagesByPath map[string]*types.Package

func (all packagesByPath) Import(path string) (*types.Package, error) {
	if p := all[path]; p != nil {
		return p, nil
	}
	return nil, fs.ErrNotExist
}

// check type-checks a package of one file.
func (all packagesByPath) check(path, source string) (p *types.Package, errs []string) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, path, source, 0)
	if err != nil {
		return nil, []string{err.Error()}
	}
	cfg := types.Config{Importer: all, Error: func(err error) { errs = append(errs, err.Error()) }}
	p, _ = cfg.Check(path, files, []*ast.File{file}, nil)
	return p, errs
}

// Generates src/schema.txt from the Go types of the Kubernetes API. src/schema.rs describes the format.
//
//	go run . > ../src/schema.txt
//	cargo test --workspace --test decoding -- --include-ignored
//
// The types are parsed, not compiled, because one Go program cannot import several releases of a module.
package main

import (
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"log"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// Newest first. An older release adds only the kinds and fields that were removed since.
var releases = []string{"v0.37.2", "v0.36.2", "v0.35.4", "v0.34.3"}

// For each module, the pattern of the packages that define kinds.
var modules = map[string]string{
	"k8s.io/api":                     "*/v*",
	"k8s.io/apiextensions-apiserver": "pkg/apis/*/v*",
	"k8s.io/kube-aggregator":         "pkg/apis/*/v*",
	"k8s.io/apimachinery":            "",
}

// The types whose encodings are written by hand in Kubernetes, with their lines in the table.
var special = map[string]string{
	"Time":                         "=time 1:seconds:int 2:nanos:int",
	"MicroTime":                    "=microtime 1:seconds:int 2:nanos:int",
	"Duration":                     "=last 1:duration:duration",
	"Quantity":                     "=last 1:string:string",
	"IntOrString":                  "=intorstring 1:type:int 2:intVal:int 3:strVal:string",
	"RawExtension":                 "=last 1:raw:json",
	"FieldsV1":                     "=last 1:raw:json",
	"JSON":                         "=last 1:raw:json",
	"JSONSchemaPropsOrBool":        "=last 1:allows:bool 2:schema:JSONSchemaProps",
	"JSONSchemaPropsOrArray":       "=last 1:schema:JSONSchemaProps 2:schemas:[]JSONSchemaProps",
	"JSONSchemaPropsOrStringArray": "=last 1:schema:JSONSchemaProps 2:property:[]string",
	"ExtraValue":                   "=list 1:items:[]string",
	"AttestationValue":             "=list 1:items:[]string",
}

var scalars = map[string]string{
	"string": "string", "bool": "bool", "int32": "int", "int64": "int", "float64": "double",
}

// A type declaration, with the context that resolves the names in it.
type declaration struct {
	name    string
	pkg     *goPackage
	imports map[string]string
	expr    ast.Expr
}

type goPackage struct {
	// The last two elements of the import path, such as "core/v1".
	short      string
	group      string
	types      map[string]*declaration
	marshalers map[string]bool
}

// A line of the table.
type message struct {
	// The form or the apiVersion, if any.
	attribute string
	fields    map[int]string
}

type release struct {
	dirs     map[string]string
	packages map[string]*goPackage
	messages map[string]*message
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func download(module, version string) string {
	command := exec.Command("go", "mod", "download", "-json", module+"@"+version)
	// Inside a module, the command would write a go.sum.
	command.Dir = os.TempDir()
	output, err := command.Output()
	var result struct{ Dir string }
	if err != nil || json.Unmarshal(output, &result) != nil {
		log.Fatalf("cannot download %s@%s: %v: %s", module, version, err, output)
	}
	return result.Dir
}

func (r *release) load(importPath string) *goPackage {
	if pkg := r.packages[importPath]; pkg != nil {
		return pkg
	}
	parts := strings.Split(importPath, "/")
	pkg := &goPackage{
		short:      path.Join(parts[len(parts)-2:]...),
		types:      map[string]*declaration{},
		marshalers: map[string]bool{},
	}
	r.packages[importPath] = pkg
	pattern := filepath.Join(r.dirs[path.Join(parts[:2]...)], filepath.Join(parts[2:]...), "*.go")
	for _, name := range must(filepath.Glob(pattern)) {
		if base := filepath.Base(name); !strings.Contains(base, "generated") && !strings.HasSuffix(base, "_test.go") {
			pkg.add(must(parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)))
		}
	}
	return pkg
}

func (pkg *goPackage) add(file *ast.File) {
	imports := map[string]string{}
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.ImportSpec:
			importPath := must(strconv.Unquote(node.Path.Value))
			if node.Name != nil {
				imports[node.Name.Name] = importPath
			} else {
				imports[path.Base(importPath)] = importPath
			}
		case *ast.TypeSpec:
			pkg.types[node.Name.Name] = &declaration{node.Name.Name, pkg, imports, node.Type}
		case *ast.ValueSpec:
			if node.Names[0].Name == "GroupName" {
				pkg.group = must(strconv.Unquote(node.Values[0].(*ast.BasicLit).Value))
			}
		case *ast.FuncDecl:
			if node.Name.Name == "MarshalJSON" {
				pkg.marshalers[baseName(node.Recv.List[0].Type)] = true
			}
			return false
		}
		return true
	})
}

// Returns T for T, *T and pkg.T.
func baseName(expr ast.Expr) string {
	switch expr := expr.(type) {
	case *ast.StarExpr:
		return baseName(expr.X)
	case *ast.SelectorExpr:
		return expr.Sel.Name
	case *ast.Ident:
		return expr.Name
	}
	return ""
}

// Returns the table's notation for a type that appears in the declaration `in`. A pointer starts with "*".
func (r *release) typeOf(in *declaration, expr ast.Expr) string {
	switch expr := expr.(type) {
	case *ast.StarExpr:
		return "*" + r.typeOf(in, expr.X)
	case *ast.ArrayType:
		if baseName(expr.Elt) == "byte" {
			return "bytes"
		}
		return "[]" + r.typeOf(in, expr.Elt)
	case *ast.MapType:
		// A list in a map is wrapped in a message, which belongs in `special`.
		if value := r.typeOf(in, expr.Value); r.typeOf(in, expr.Key) == "string" && !strings.HasPrefix(value, "[]") {
			return "{}" + value
		}
	case *ast.SelectorExpr:
		if named := r.load(in.imports[baseName(expr.X)]).types[expr.Sel.Name]; named != nil {
			return r.named(named)
		}
	case *ast.Ident:
		if scalar, ok := scalars[expr.Name]; ok {
			return scalar
		}
		if named := in.pkg.types[expr.Name]; named != nil {
			return r.named(named)
		}
	}
	log.Fatalf("%s.%s has a field of the unsupported type %v", in.pkg.short, in.name, expr)
	return ""
}

// Returns the notation for a named type, and adds it to the table if it is a message.
func (r *release) named(d *declaration) string {
	name := d.pkg.short + "." + d.name
	line, isSpecial := special[d.name]
	structure, isStruct := d.expr.(*ast.StructType)
	switch {
	case r.messages[name] != nil:
	case isSpecial:
		r.messages[name] = &message{attribute: line}
	case d.pkg.marshalers[d.name]:
		log.Fatalf("%s has its own JSON encoding: add it to `special`", name)
	case isStruct:
		// Added before its fields, because a message may contain itself.
		r.messages[name] = &message{fields: map[int]string{}}
		for _, field := range structure.Fields.List {
			r.addField(r.messages[name], d, field)
		}
	default:
		return r.typeOf(d, d.expr)
	}
	return name
}

func (r *release) addField(m *message, d *declaration, field *ast.Field) {
	var tag reflect.StructTag
	if field.Tag != nil {
		tag = reflect.StructTag(must(strconv.Unquote(field.Tag.Value)))
	}
	protobuf := strings.Split(tag.Get("protobuf"), ",")
	if len(protobuf) < 2 {
		// The envelope stores the TypeMeta.
		if baseName(field.Type) != "TypeMeta" {
			log.Fatalf("%s.%s.%v has no field number", d.pkg.short, d.name, field.Names)
		}
		return
	}
	options := strings.Split(tag.Get("json"), ",")
	name := options[0]
	if name == "" && len(field.Names) > 0 {
		name = field.Names[0].Name
	}
	kind, isPointer := strings.CutPrefix(r.typeOf(d, field.Type), "*")
	isCollection := strings.HasPrefix(kind, "[]") || strings.HasPrefix(kind, "{}")
	isMessage := strings.Contains(kind, ".")
	omitEmpty, omitZero := slices.Contains(options, "omitempty"), slices.Contains(options, "omitzero")
	switch {
	case name == "":
	case !omitEmpty && !omitZero && (isPointer || isCollection || kind == "bytes"):
		name += "!"
	case !isPointer && !isCollection && (omitZero || omitEmpty && !isMessage):
		name += "?"
	}
	m.fields[must(strconv.Atoi(protobuf[1]))] = name + ":" + strings.Replace(kind, d.pkg.short+".", "", 1)
}

// Reports whether a type is an object that an API server could store.
func isKind(d *declaration) bool {
	structure, ok := d.expr.(*ast.StructType)
	has := func(name string) bool {
		return slices.ContainsFunc(structure.Fields.List, func(f *ast.Field) bool { return baseName(f.Type) == name })
	}
	return ok && has("TypeMeta") && has("ObjectMeta")
}

// Returns the kinds of a release and all messages that they contain.
func read(version string) map[string]*message {
	r := release{map[string]string{}, map[string]*goPackage{}, map[string]*message{}}
	for module := range modules {
		r.dirs[module] = download(module, version)
	}
	for module, pattern := range modules {
		for _, file := range must(filepath.Glob(filepath.Join(r.dirs[module], pattern, "register.go"))) {
			dir := must(filepath.Rel(r.dirs[module], filepath.Dir(file)))
			pkg := r.load(path.Join(module, filepath.ToSlash(dir)))
			for _, d := range pkg.types {
				if isKind(d) {
					r.messages[r.named(d)].attribute = "@" + path.Join(pkg.group, filepath.Base(dir))
				}
			}
		}
	}
	return r.messages
}

// Adds the fields that only an older release has. A field that some releases lack is never shown as null.
func (m *message) merge(older *message) {
	for number, field := range m.fields {
		if older.fields[number] == "" {
			m.fields[number] = strings.Replace(field, "!", "", 1)
		}
	}
	for number, field := range older.fields {
		if m.fields[number] == "" {
			m.fields[number] = strings.Replace(field, "!", "", 1)
		}
	}
}

func main() {
	log.SetFlags(0)
	table := map[string]*message{}
	for _, version := range releases {
		for name, m := range read(version) {
			if newer := table[name]; newer != nil {
				newer.merge(m)
			} else {
				table[name] = m
			}
		}
	}
	fmt.Printf("# Generated by generator/main.go from the Kubernetes API %s. Do not edit.\n", strings.Join(releases, ", "))
	for _, name := range slices.Sorted(maps.Keys(table)) {
		m := table[name]
		fmt.Print(strings.TrimSpace(name + " " + m.attribute))
		for _, number := range slices.Sorted(maps.Keys(m.fields)) {
			fmt.Printf(" %d:%s", number, m.fields[number])
		}
		fmt.Println()
	}
}

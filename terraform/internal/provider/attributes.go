package provider

import (
	"github.com/hashicorp/terraform-plugin-framework/attr"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-framework/types"
)

// trait says how an attribute behaves. An attribute without traits is optional, and is null if it is left out.
type trait int

const (
	required trait = 1 << iota
	// A defaulted attribute that is left out keeps the value that the server has.
	defaulted
	// An output comes from the server, and cannot be configured.
	output
	sensitive
	// The plan refuses a change of an immutable attribute.
	immutable
	// A change of this attribute replaces the object. No resource that holds data has one.
	replaces
	// The API can change this attribute, but cannot remove it.
	removalReplaces
	// The server may spell the value of a normalized attribute in its own way.
	normalized
	// A value that differs only in case is no change.
	ignoresCase
	// Another name of the same engine is no change.
	namesEngine
)

type attribute struct {
	kind        attr.Type
	traits      trait
	description string
}

type attributes map[string]attribute

var (
	stringSet = types.SetType{ElemType: types.StringType}
	stringMap = types.MapType{ElemType: types.StringType}
)

// inProject adds the attributes that every resource in a project has.
func inProject(own attributes) attributes {
	own["id"] = attribute{types.StringType, output, "ID of the object."}
	own["project"] = attribute{types.StringType, defaulted | immutable, "Name of the project. Default: that of cluster_id, or else of the provider."}
	own["project_id"] = attribute{types.StringType, output, "ID of the project."}
	return own
}

func (a attribute) is(anyOf trait) bool {
	return a.traits&anyOf != 0
}

// schema returns the attribute in the framework's form. Only strings can be required or sensitive.
func (a attribute) schema() schema.Attribute {
	isRequired := a.is(required)
	isOptional := !a.is(required | output)
	isComputed := a.is(defaulted | output)
	switch a.kind {
	case types.BoolType:
		return schema.BoolAttribute{Optional: isOptional, Computed: isComputed, Description: a.description}
	case types.Int32Type:
		return schema.Int32Attribute{Optional: isOptional, Computed: isComputed, Description: a.description}
	case types.Int64Type:
		return schema.Int64Attribute{Optional: isOptional, Computed: isComputed, Description: a.description}
	case stringSet:
		return schema.SetAttribute{ElementType: types.StringType, Optional: isOptional, Computed: isComputed, Description: a.description}
	case stringMap:
		return schema.MapAttribute{ElementType: types.StringType, Optional: isOptional, Computed: isComputed, Description: a.description}
	}
	return schema.StringAttribute{
		Required: isRequired, Optional: isOptional, Computed: isComputed, Sensitive: a.is(sensitive), Description: a.description,
	}
}

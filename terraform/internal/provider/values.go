package provider

import (
	"maps"
	"slices"

	"github.com/hashicorp/terraform-plugin-framework/attr"
	"github.com/hashicorp/terraform-plugin-framework/types"
	"github.com/hashicorp/terraform-plugin-go/tftypes"
)

// These functions convert between Terraform's values and the API's. A null or unknown value becomes nil, which is the server's default.

func isSet(value attr.Value) bool {
	return !value.IsNull() && !value.IsUnknown()
}

func ifSet[T any](value attr.Value, converted T) *T {
	if !isSet(value) {
		return nil
	}
	return &converted
}

func toString(value types.String) *string { return ifSet(value, value.ValueString()) }
func toBool(value types.Bool) *bool       { return ifSet(value, value.ValueBool()) }
func toInt32(value types.Int32) *int32    { return ifSet(value, value.ValueInt32()) }
func toInt64(value types.Int64) *int64    { return ifSet(value, value.ValueInt64()) }

// toSwitch returns the value of a query parameter that is either true or left out.
func toSwitch(value types.Bool) *string {
	if value.ValueBool() {
		return new("true")
	}
	return nil
}

func toStrings[T ~string](value types.Set) *[]T {
	items := []T{}
	for _, item := range value.Elements() {
		items = append(items, T(item.(types.String).ValueString()))
	}
	return ifSet(value, items)
}

func fromStrings[T ~string](items []T) types.Set {
	var values []attr.Value
	for _, item := range slices.Compact(slices.Sorted(slices.Values(items))) {
		values = append(values, types.StringValue(string(item)))
	}
	return types.SetValueMust(types.StringType, values)
}

func orZero[T any](pointer *T) (value T) {
	if pointer != nil {
		return *pointer
	}
	return value
}

// changed returns the planned value, or null if that equals the prior one.
func changed[T attr.Value](planned, prior T) (null T) {
	if planned.Equal(prior) {
		return null
	}
	return planned
}

// fields returns a copy of the attributes of a plan, state or configuration. It is empty if the object is null.
func fields(object tftypes.Value) map[string]tftypes.Value {
	values := map[string]tftypes.Value{}
	if err := object.As(&values); err != nil {
		panic(err)
	}
	return maps.Clone(values)
}

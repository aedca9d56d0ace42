package provider

import (
	"context"
	"encoding/json"

	"github.com/hashicorp/terraform-plugin-framework/diag"
	"github.com/hashicorp/terraform-plugin-go/tftypes"
)

// spellings maps each normalized attribute to the server's form of the value that was last applied: the user may write 10.0.0.1,
// and the server reports 10.0.0.1/32. It is stored in the resource's private state.
// While the server still reports that, the state keeps the user's spelling. So the provider needs no parser for sizes, times or networks.
type spellings map[string]string

const spellingsKey = "spellings"

type privateState interface {
	GetKey(ctx context.Context, key string) ([]byte, diag.Diagnostics)
	SetKey(ctx context.Context, key string, value []byte) diag.Diagnostics
}

func loadSpellings(ctx context.Context, private privateState) spellings {
	stored, _ := private.GetKey(ctx, spellingsKey)
	loaded := spellings{}
	// Without spellings, a plan shows one needless change.
	_ = json.Unmarshal(stored, &loaded)
	return loaded
}

func (s spellings) save(ctx context.Context, private privateState) diag.Diagnostics {
	encoded, _ := json.Marshal(s)
	return private.SetKey(ctx, spellingsKey, encoded)
}

// learn records the server's form of each normalized attribute that the apply has just set or changed.
// The others are skipped: a new difference in one of them is drift, not a spelling.
func (s spellings) learn(all attributes, prior, plan, observed tftypes.Value) {
	before := fields(prior)
	after := fields(observed)
	for name, planned := range fields(plan) {
		if all[name].is(normalized) && planned.IsKnown() && (prior.IsNull() || !planned.Equal(before[name])) {
			s.remember(name, after[name])
		}
	}
}

// remember records the server's form of one attribute. For a map it also records each entry as "name.key",
// so that the drift of one setting leaves the spellings of the others.
func (s spellings) remember(name string, observed tftypes.Value) {
	s[name] = observed.String()
	if hasKeys(observed) {
		for key, value := range fields(observed) {
			s[name+"."+key] = value.String()
		}
	}
}

func hasKeys(value tftypes.Value) bool {
	return value.IsKnown() && !value.IsNull() && value.Type().Is(tftypes.Map{})
}

// restore returns the observed state in the user's spelling, and forgets the attributes that have drifted.
func (s spellings) restore(prior, observed tftypes.Value) tftypes.Value {
	return s.restoreBelow("", prior, observed)
}

// restoreBelow does the work of restore for the attributes of an object, or with the prefix "name." for the entries of a map.
func (s spellings) restoreBelow(prefix string, prior, observed tftypes.Value) tftypes.Value {
	values := fields(observed)
	for key, before := range fields(prior) {
		name := prefix + key
		value, exists := values[key]
		if exists && s[name] == value.String() {
			values[key] = before
			continue
		}
		delete(s, name)
		if exists && hasKeys(value) {
			values[key] = s.restoreBelow(name+".", before, value)
		}
	}
	return tftypes.NewValue(observed.Type(), values)
}

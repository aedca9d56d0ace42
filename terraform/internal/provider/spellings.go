package provider

import (
	"context"
	"encoding/json"

	"github.com/hashicorp/terraform-plugin-framework/diag"
	"github.com/hashicorp/terraform-plugin-go/tftypes"
)

// spellings has, for each normalized attribute, what the server made of the value that was last applied.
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

// learn looks only at what was just applied. Any other difference from the plan is drift.
func (s spellings) learn(all attributes, prior, plan, observed tftypes.Value) {
	before := fields(prior)
	after := fields(observed)
	for name, planned := range fields(plan) {
		if all[name].is(normalized) && planned.IsKnown() && (prior.IsNull() || !planned.Equal(before[name])) {
			s[name] = after[name].String()
		}
	}
}

// restore returns the observed state in the user's spelling, and forgets the attributes that have drifted.
func (s spellings) restore(prior, observed tftypes.Value) tftypes.Value {
	values := fields(observed)
	for name, before := range fields(prior) {
		if s[name] == values[name].String() {
			values[name] = before
		} else {
			delete(s, name)
		}
	}
	return tftypes.NewValue(observed.Type(), values)
}

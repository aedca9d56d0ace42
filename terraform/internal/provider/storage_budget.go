package provider

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strconv"

	"github.com/hashicorp/terraform-plugin-framework/types"
)

// noBudget is the read_budget that the API writes as null.
const noBudget = "none"

func validateBudget(budget types.String) error {
	if !isSet(budget) || budget.ValueString() == noBudget {
		return nil
	}
	reads, err := strconv.Atoi(budget.ValueString())
	if err != nil || reads < 0 || reads > 31 || strconv.Itoa(reads) != budget.ValueString() {
		return fmt.Errorf("read_budget cannot be %s; use 0 to 31, or %q", budget, noBudget)
	}
	return nil
}

func budgetFromAPI(reads *int32) types.String {
	if reads == nil {
		return types.StringValue(noBudget)
	}
	return types.StringValue(strconv.Itoa(int(*reads)))
}

// withBudget encodes a request with this read_budget. The generated types cannot tell null, which is no limit, from a missing field.
func withBudget(request any, budget types.String) (io.Reader, error) {
	encoded, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	var body map[string]json.RawMessage
	if err := json.Unmarshal(encoded, &body); err != nil {
		return nil, err
	}
	switch {
	case !isSet(budget):
		delete(body, "read_budget")
	case budget.ValueString() == noBudget:
		body["read_budget"] = json.RawMessage("null")
	default:
		body["read_budget"] = json.RawMessage(budget.ValueString())
	}
	encoded, err = json.Marshal(body)
	return bytes.NewReader(encoded), err
}

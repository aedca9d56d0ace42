package provider

import (
	"maps"
	"testing"

	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-framework/tfsdk"
	"github.com/hashicorp/terraform-plugin-framework/types"
)

// planShop plans a change of the cluster shop, whose configuration has only the given arguments besides its name and engine.
func planShop(t *testing.T, prior, configured arguments) (planned cluster, isChanged bool) {
	before, config := maps.Clone(shop), arguments{"name": "shop", "engine": "postgres"}
	maps.Copy(before, prior)
	maps.Copy(config, configured)
	wanted := stateOf(t, clusterAttributes, config)
	req := resource.ModifyPlanRequest{State: stateOf(t, clusterAttributes, before), Config: tfsdk.Config(wanted), Plan: tfsdk.Plan(wanted)}
	resp := resource.ModifyPlanResponse{Plan: req.Plan}
	c := refusingServer(t, 409, "operation_in_progress")
	(&lifecycle[cluster, *cluster]{attributes: clusterAttributes, connection: c}).ModifyPlan(t.Context(), req, &resp)
	if resp.Diagnostics.Append(resp.Plan.Get(t.Context(), &planned)...); resp.Diagnostics.HasError() || len(resp.RequiresReplace) > 0 {
		t.Fatal(resp.Diagnostics, resp.RequiresReplace)
	}
	return planned, !resp.Plan.Raw.Equal(req.State.Raw)
}

func TestANewClusterLeavesItsStoragesToTheServer(t *testing.T) {
	unknown := types.SetUnknown(types.StringType)
	body := (&cluster{Storages: unknown, PITRDays: types.Int64Value(7), PITRStorages: unknown}).creation()
	if body.Storages != nil || body.Schedule != nil || body.PointInTime.Storages != nil {
		t.Error(body)
	}
	if change := (&schedule{Storages: unknown}).change(&schedule{}); change.Storages != nil {
		t.Error(change)
	}
}

func TestStoragesThatAreLeftOutAreNoChange(t *testing.T) {
	for name, prior := range map[string]arguments{
		"state of an earlier version": {"pitr_days": 7, "pitr_storages": []string{"local"}},
		"refreshed state":             {"pitr_days": 7, "pitr_storages": []string{"local"}, "storages": []string{"local", "cloud"}},
		"without PITR":                {"pitr_days": 0, "storages": []string{"local"}},
	} {
		if planned, isChanged := planShop(t, prior, nil); isChanged {
			t.Error(name, planned)
		}
	}
}

func TestAWALArchiveThatNamesNoStoragesFollowsTheCluster(t *testing.T) {
	local, both := []string{"local"}, []string{"local", "cloud"}
	for name, each := range map[string]struct {
		daysBefore int
		config     arguments
		follows    bool
	}{
		"other storages":  {7, arguments{"storages": both}, true},
		"turned on again": {0, arguments{"pitr_days": 7}, true},
		"more days":       {7, arguments{"pitr_days": 9}, false},
		"its own":         {7, arguments{"storages": both, "pitr_days": 7, "pitr_storages": local}, false},
	} {
		planned, _ := planShop(t, arguments{"pitr_days": each.daysBefore, "storages": local, "pitr_storages": local}, each.config)
		if (planned.pitr().Storages == nil) != each.follows {
			t.Error(name, planned.PITRStorages)
		}
	}
}

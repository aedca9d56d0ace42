package provider

import (
	"context"
	"slices"
	"testing"

	"github.com/hashicorp/terraform-plugin-framework/types"

	"mainstay/terraform/internal/api"
)

func TestNoAttributeReplacesData(t *testing.T) {
	for _, all := range []attributes{projectAttributes, clusterAttributes, databaseAttributes, storageAttributes} {
		for name, each := range all {
			if each.is(replaces | removalReplaces) {
				t.Error(name)
			}
		}
	}
}

func TestAPatchChangesOnlyTheRunningVersion(t *testing.T) {
	state := cluster{Version: types.StringValue("18.1")}
	state.observe(api.Cluster{Version: "18.2", Nodes: make([]api.Node, 1)})
	if state.Version.ValueString() != "18.1" || state.RunningVersion.ValueString() != "18.2" {
		t.Fatal(state)
	}
	for version, isAccepted := range map[string]bool{"18.1": true, "18.2": true, "18": true, "1": false, "19": false, "18+postgis": false} {
		planned := state
		planned.Version = types.StringValue(version)
		if err := planned.planChange(&state); (err == nil) != isAccepted {
			t.Errorf("%s: %v", version, err)
		}
	}
}

func TestOnlyAHealthyClusterLosesAReplica(t *testing.T) {
	primary := api.Node{Name: "primary", Role: api.NodeRolePrimary, Status: api.NodeStatusRunning, ReceivesClients: new(true)}
	peer := api.Node{Name: "peer", Role: api.NodeRolePrimary, Status: api.NodeStatusRunning}
	replica := api.Node{Name: "replica", Role: api.NodeRoleReplica, Status: api.NodeStatusRunning}
	stopped := api.Node{Name: "stopped", Role: api.NodeRoleReplica, Status: api.NodeStatusStopped}
	for expected, found := range map[string]api.Cluster{
		"replica": {Nodes: []api.Node{replica, primary}},
		"peer":    {Nodes: []api.Node{peer, primary}, Mode: api.ModeMultiPrimary},
		"":        {Nodes: []api.Node{primary, replica, stopped}},
	} {
		if node, err := spareNode(found); orZero(node).Name != expected {
			t.Errorf("expected %q: %v, %v", expected, node, err)
		}
	}
}

func TestLocationsAreSplitIntoAttributes(t *testing.T) {
	text := types.StringValue
	for location, expected := range map[string]Location{
		"/srv/b":                  {Kind: text("local"), Path: text("/srv/b")},
		"s3:https://h:9000/b/x/y": {Kind: text("s3"), Endpoint: text("https://h:9000"), Bucket: text("b"), Prefix: text("x/y")},
		"s3:https://h//b":         {Kind: text("s3"), Endpoint: text("https://h/"), Bucket: text("b")},
		"sftp://u@h:22//srv/b":    {Kind: text("sftp"), User: text("u"), Host: text("h"), Path: text("/srv/b")},
		"ssh://u@h/b":             {Kind: text("borg"), Repository: text("ssh://u@h/b")},
	} {
		found := locationOf(api.Storage{Kind: api.StorageKind(expected.Kind.ValueString()), Location: location})
		if found.identity() != expected.identity() {
			t.Errorf("%s: %v", location, found)
		}
	}
}

func TestAKeyIsRepeatedOnlyWhileItsResultIsUnknown(t *testing.T) {
	t.Setenv("TF_DATA_DIR", t.TempDir())
	pending := pendingCreateOf("server", "cluster", "default/shop")
	results := []error{context.Canceled, api.NotFound("deleted since"), nil, api.ErrFailed, context.Canceled}
	var keys []string
	for range 4 {
		pending.run(func(key *string) error {
			keys = append(keys, *key)
			return results[len(keys)-1]
		})
	}
	if keys[0] != keys[1] || pending.key() != keys[4] || len(slices.Compact(keys)) != 4 {
		t.Fatal(keys)
	}
	t.Setenv("TF_WORKSPACE", "staging")
	if pendingCreateOf("server", "cluster", "default/shop").key() != "" {
		t.Fatal("another workspace has the key")
	}
}

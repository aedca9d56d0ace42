package provider

import (
	"testing"

	"mainstay/terraform/internal/api"
)

func TestANodeWithAValueOfALaterVersionIsNotRemoved(t *testing.T) {
	primary := api.Node{Role: api.NodeRolePrimary, Status: api.NodeStatusRunning}
	for _, node := range []api.Node{{Role: "witness", Status: api.NodeStatusRunning}, {Role: api.NodeRoleReplica, Status: "dozing"}} {
		if spare, err := spareNode(api.Cluster{Nodes: []api.Node{primary, node}}); err == nil {
			t.Errorf("%v is removed", spare)
		}
	}
}

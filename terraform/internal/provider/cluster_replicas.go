package provider

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"mainstay/terraform/internal/api"
)

const maxReplicas = 7

// errCountReached is no failure: addOrRemoveNode returns it to end the loop of updateReplicas.
var errCountReached = errors.New("the cluster has the planned number of nodes")

// updateReplicas adds or removes one node at a time. The largest change takes maxReplicas rounds, and one more finds the count right.
func (c *cluster) updateReplicas(ctx context.Context, s session, prior *cluster) error {
	if c.Replicas.Equal(prior.Replicas) {
		return nil
	}
	for range maxReplicas + 1 {
		err := s.Run(ctx, func() (*http.Response, error) { return c.addOrRemoveNode(ctx, s) })
		if errors.Is(err, errCountReached) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return errors.New("something else keeps changing the number of nodes; see `mainstay operation list`")
}

// addOrRemoveNode starts the operation that brings the cluster one node closer to the plan.
// It counts the nodes each time, because an interrupted run or a failover may have changed them since the plan.
func (c *cluster) addOrRemoveNode(ctx context.Context, s session) (*http.Response, error) {
	found, err := s.liveCluster(ctx, c.id())
	if err != nil {
		return nil, err
	}
	wanted := int(c.Replicas.ValueInt32()) + 1
	if len(found.Nodes) == wanted {
		return nil, errCountReached
	}
	if len(found.Nodes) < wanted {
		return s.AddNode(ctx, c.id(), nil, api.AddNode{})
	}
	node, err := spareNode(found)
	if err != nil {
		return nil, err
	}
	return s.RemoveNode(ctx, c.id(), node.Id, nil, api.RemoveNode{Confirm: &node.Name, AllowDataLoss: toBool(c.AllowDataLoss)})
}

// spareNode chooses the newest node that is not the primary. It chooses none while a node is unhealthy:
// a failed former primary may hold writes that no other node has, and a replica may be the last good copy.
func spareNode(found api.Cluster) (*api.Node, error) {
	var spare *api.Node
	for _, node := range found.Nodes {
		if node.Status != api.NodeStatusRunning {
			return nil, fmt.Errorf("no replica is removed while node %s is %s; apply again when it runs, "+
				"or choose a node with `mainstay node remove`", node.Name, node.Status)
		}
		isSpare := node.Role == api.NodeRoleReplica || (found.Mode == api.ModeMultiPrimary && !orZero(node.ReceivesClients))
		if isSpare && (spare == nil || !node.CreatedAt.Before(spare.CreatedAt)) {
			spare = &node
		}
	}
	if spare == nil {
		return nil, errors.New("the cluster has no replica that can be removed; see `mainstay cluster show`")
	}
	return spare, nil
}

package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"
)

// Wait gives up after stallLimit without progress. Run waits for at most maxBlockers other operations in a row.
const (
	pollInterval = 300 * time.Millisecond
	stallLimit   = time.Hour
	maxBlockers  = 1000
)

// ErrFailed marks an operation that has ended without success.
var ErrFailed = errors.New("the operation did not succeed")

// errUnknownResult marks an operation that has ended with a status that only a newer Mainstay knows. It may or may not have succeeded.
var errUnknownResult = errors.New("the operation has ended with a status that this provider does not know")

// Run sends a request that starts an operation, and waits for the operation's success.
// While another operation holds the cluster, Run waits for that one and calls start again.
func (c *Client) Run(ctx context.Context, start func() (*http.Response, error)) error {
	operation, err := Decode[Operation](start())
	for range maxBlockers {
		problem, ok := errors.AsType[*Problem](err)
		if !ok || problem.Code != "operation_in_progress" || problem.Operation == nil {
			break
		}
		if err := c.waitForEnd(ctx, *problem.Operation); err != nil {
			return err
		}
		operation, err = Decode[Operation](start())
	}
	if err != nil {
		return err
	}
	return c.Wait(ctx, operation.Id)
}

// WaitForCluster waits until the operations that are active on a cluster have ended, with any result.
// If kinds are given, it waits only for operations of these kinds.
func (c *Client) WaitForCluster(ctx context.Context, cluster string, kinds ...string) error {
	active, err := Decode[page[Operation]](c.ListOperations(ctx, &ListOperationsParams{Cluster: &cluster, Active: new("true")}))
	if err != nil {
		return err
	}
	for _, operation := range active.Items {
		if len(kinds) > 0 && !slices.Contains(kinds, operation.Kind) {
			continue
		}
		if err := c.waitForEnd(ctx, operation.Id); err != nil {
			return err
		}
	}
	return nil
}

// waitForEnd is like Wait, but accepts any result of an operation that has ended.
func (c *Client) waitForEnd(ctx context.Context, id string) error {
	if err := c.Wait(ctx, id); !errors.Is(err, ErrFailed) && !errors.Is(err, errUnknownResult) {
		return err
	}
	return nil
}

// Wait waits for an operation's success, for as long as the operation makes progress.
// An operation with an unknown status is in progress until it has an end time.
func (c *Client) Wait(ctx context.Context, id string) error {
	hint := fmt.Sprintf("see `mainstay operation show %s`", id)
	lastProgress := ""
	progressAt := time.Now()
	for time.Since(progressAt) < stallLimit {
		operation, err := Decode[Operation](c.ShowOperation(ctx, id, nil))
		if err != nil {
			// The cause is not wrapped, because a missing operation does not mean that its object is missing.
			return fmt.Errorf("the operation may still be running, but could not be followed: %v; %s", err, hint)
		}
		reason := operation.Sentence
		if operation.Error != nil {
			reason = operation.Error.Message
		}
		switch operation.Status {
		case OperationStatusSucceeded:
			return nil
		case OperationStatusFailed, OperationStatusCancelled:
			return fmt.Errorf("%w: %s; %s", ErrFailed, reason, hint)
		case OperationStatusStuck:
			return fmt.Errorf("an operation needs attention: %s; %s", reason, hint)
		case OperationStatusQueued, OperationStatusRunning, OperationStatusUnwinding:
		default:
			if operation.FinishedAt != nil {
				return fmt.Errorf("%w: %s; %s", errUnknownResult, operation.Status, hint)
			}
		}
		if progress := fmt.Sprint(operation.Percent, operation.Sentence); progress != lastProgress {
			lastProgress = progress
			progressAt = time.Now()
		}
		if err := sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
	return fmt.Errorf("an operation is still running, but has shown no progress for an hour; %s", hint)
}

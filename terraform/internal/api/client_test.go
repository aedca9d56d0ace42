package api

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

type reply struct {
	status int
	body   string
}

func refusal(status int, code string) reply {
	return reply{status, fmt.Sprintf(`{"type":"about:blank#%s","code":%[1]q,"status":%d,"operation":"op_0"}`, code, status)}
}

func operation(status string) reply {
	return reply{200, fmt.Sprintf(`{"id":"op_1","status":%q}`, status)}
}

// serve gives the replies in order, repeats the last one, and records the key and body of each request.
func serve(t *testing.T, replies ...reply) (*Client, *[]string) {
	firstRetry = 0
	var requests []string
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next := replies[min(len(requests), len(replies)-1)]
		body, _ := io.ReadAll(r.Body)
		requests = append(requests, r.Header.Get("Idempotency-Key")+string(body))
		w.Header().Set("Location", "/elsewhere")
		w.WriteHeader(next.status)
		io.WriteString(w, next.body)
	}))
	t.Cleanup(server.Close)
	client, err := Connect(server.URL, "token", "")
	if err != nil {
		t.Fatal(err)
	}
	return client, &requests
}

func findOrders(t *testing.T, replies ...reply) error {
	client, _ := serve(t, replies...)
	_, err := Find("orders", func(d Database) string { return d.Name }, func(*string) (*http.Response, error) {
		return client.ListDatabases(t.Context(), "shop", nil)
	})
	return err
}

func TestOnlyMainstaySaysThatAnObjectIsGone(t *testing.T) {
	for answer, isGone := range map[reply]bool{
		refusal(404, "not_found"):     true,
		refusal(404, "no_such_route"): false,
		{404, "<h1>Not Found</h1>"}:   false,
		{404, `{"code":"not_found"}`}: false,
	} {
		client, _ := serve(t, answer)
		if _, err := client.ShowCluster(t.Context(), "shop", nil); err == nil || IsNotFound(err) != isGone {
			t.Errorf("%v: %v", answer, err)
		}
	}
}

func TestOnlyAWholeListSaysThatAnItemIsGone(t *testing.T) {
	for answer, isGone := range map[reply]bool{
		refusal(404, "not_found"): false,
		{200, `{"items":[]}`}:     true,
		refusal(403, "forbidden"): false,
		{200, "<h1>Sign in</h1>"}: false,
		{200, "{}"}:               false,
		{302, ""}:                 false,
		{502, ""}:                 false,
	} {
		if err := findOrders(t, answer); err == nil || IsNotFound(err) != isGone {
			t.Errorf("%v: %v", answer, err)
		}
	}
}

func TestAnObjectOnALaterPageIsFound(t *testing.T) {
	if err := findOrders(t, reply{200, `{"items":[],"next":"a"}`}, reply{200, `{"items":[{"name":"orders"}]}`}); err != nil {
		t.Fatal(err)
	}
}

func TestARepeatedPostKeepsItsKeyAndBody(t *testing.T) {
	client, requests := serve(t, reply{502, ""}, refusal(409, "idempotency_in_progress"), operation("queued"))
	_, err := client.AddNode(t.Context(), "shop", nil, AddNode{})
	if sent := *requests; err != nil || len(sent) != 3 || sent[0] != sent[2] || strings.Index(sent[0], "{") < 1 {
		t.Fatal(sent, err)
	}
}

func TestOnlyOperationsOfTheNamedKindsAreAwaited(t *testing.T) {
	for kind, isAwaited := range map[string]bool{"add_node": true, "back_up": false} {
		client, _ := serve(t, reply{200, fmt.Sprintf(`{"items":[{"id":"op_1","kind":%q}]}`, kind)}, operation("stuck"))
		if err := client.WaitForCluster(t.Context(), "shop", "add_node"); (err != nil) != isAwaited {
			t.Errorf("%s: %v", kind, err)
		}
	}
}

func TestRunReportsTheEndOfItsOwnOperation(t *testing.T) {
	for _, end := range []reply{operation("succeeded"), operation("failed"), operation("stuck"), refusal(404, "not_found")} {
		client, _ := serve(t, refusal(409, "operation_in_progress"), operation("failed"), operation("queued"), end)
		err := client.Run(t.Context(), func() (*http.Response, error) { return client.AddNode(t.Context(), "shop", nil, AddNode{}) })
		if (err == nil) != (end == operation("succeeded")) || errors.Is(err, ErrFailed) != (end == operation("failed")) || IsNotFound(err) {
			t.Errorf("%v: %v", end, err)
		}
	}
}

func TestAStatusOfALaterVersionIsNeitherSuccessNorFailure(t *testing.T) {
	ended := reply{200, `{"id":"op_1","status":"superseded","finished_at":"2026-11-20T12:00:00Z"}`}
	run := func(replies ...reply) error {
		client, _ := serve(t, replies...)
		return client.Run(t.Context(), func() (*http.Response, error) { return client.AddNode(t.Context(), "shop", nil, AddNode{}) })
	}
	if err := run(operation("queued"), ended); err == nil || errors.Is(err, ErrFailed) || !strings.Contains(err.Error(), "superseded") {
		t.Errorf("an unknown end: %v", err)
	}
	if err := run(operation("queued"), operation("paused"), operation("succeeded")); err != nil {
		t.Errorf("an unknown status before the end: %v", err)
	}
	if err := run(refusal(409, "operation_in_progress"), ended, operation("queued"), operation("succeeded")); err != nil {
		t.Errorf("an unknown end of another operation: %v", err)
	}
}

func TestValuesOfALaterVersionKeepTheirNames(t *testing.T) {
	client, _ := serve(t, reply{200, `{"status":"hibernating","mode":"ring","nodes":[{"role":"witness","status":"dozing"}]}`})
	found, err := Decode[Cluster](client.ShowCluster(t.Context(), "shop", nil))
	if err != nil || found.Status != "hibernating" || found.Mode != "ring" || found.Nodes[0].Role != "witness" || found.Nodes[0].Status != "dozing" {
		t.Fatal(found, err)
	}
}

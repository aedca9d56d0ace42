package api

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
)

// WithWarnings returns a client that passes the server's warnings about each change or dry run to warn.
func (c *Client) WithWarnings(warn func(warning string)) *Client {
	client := *c
	client.Client = warner{c.Client, warn}
	return &client
}

type warner struct {
	next HttpRequestDoer
	warn func(warning string)
}

func (w warner) Do(request *http.Request) (*http.Response, error) {
	response, err := w.next.Do(request)
	if err != nil || request.Method == http.MethodGet {
		return response, err
	}
	warnings := response.Header.Values("X-Mainstay-Warning")
	if request.URL.Query().Has("dry_run") {
		body, err := io.ReadAll(response.Body)
		if err != nil {
			return nil, err
		}
		response.Body = io.NopCloser(bytes.NewReader(body))
		var plan struct{ Warnings []string }
		// Some dry runs answer without a plan.
		_ = json.Unmarshal(body, &plan)
		warnings = append(warnings, plan.Warnings...)
	}
	for _, warning := range warnings {
		w.warn(warning)
	}
	return response, nil
}

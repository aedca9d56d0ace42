package api

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"
)

const (
	attempts       = 7
	requestTimeout = 5 * time.Minute
)

// firstRetry is the wait before the second attempt. It doubles each time, so the attempts outlast a restart of half a minute.
var firstRetry = 500 * time.Millisecond

// Connect returns a client that trusts the PEM certificates in ca besides those of the system.
func Connect(server, token, ca string) (*Client, error) {
	address, err := url.Parse(server)
	if err != nil || address.Host == "" || address.User != nil || (address.Scheme != "http" && address.Scheme != "https") {
		return nil, errors.New("set server or MAINSTAY_SERVER to a URL without a login, such as https://mainstay.example.com:8420")
	}
	if token == "" {
		return nil, errors.New("set token or MAINSTAY_TOKEN to an API token; `mainstay token create` makes one")
	}
	roots, err := x509.SystemCertPool()
	if err != nil {
		return nil, err
	}
	if ca != "" && !roots.AppendCertsFromPEM([]byte(ca)) {
		return nil, errors.New("the server's CA is not a certificate in PEM format; check server_ca or MAINSTAY_SERVER_CA")
	}
	connections := http.DefaultTransport.(*http.Transport).Clone()
	connections.TLSClientConfig = &tls.Config{RootCAs: roots}
	// A redirect would turn a change into a GET, which then seems to succeed.
	noRedirect := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	client := &http.Client{Transport: connections, Timeout: requestTimeout, CheckRedirect: noRedirect}
	return NewClient(server, WithHTTPClient(transport{client, token}))
}

// InProject returns a client whose requests are for the project with this name or ID.
func (c *Client) InProject(project string) *Client {
	scope := func(_ context.Context, request *http.Request) error {
		query := request.URL.Query()
		query.Set("project", project)
		request.URL.RawQuery = query.Encode()
		return nil
	}
	return &Client{Server: c.Server, Client: c.Client, RequestEditors: []RequestEditorFn{scope}}
}

// transport authenticates requests, and repeats those that are safe to repeat.
type transport struct {
	client *http.Client
	token  string
}

// Do sends the request, and repeats it after a transient error. A POST gets an idempotency key, so that it takes effect only once.
// A DELETE is never repeated.
func (t transport) Do(request *http.Request) (*http.Response, error) {
	request.Header.Set("Authorization", "Bearer "+t.token)
	request.Header.Set("User-Agent", "terraform-provider-mainstay")
	if request.Method == http.MethodPost && request.Header.Get("Idempotency-Key") == "" {
		request.Header.Set("Idempotency-Key", rand.Text())
	}
	for attempt := 0; ; attempt++ {
		response, err := t.send(request)
		if err == nil || !isTransient(err) || request.Method == http.MethodDelete || attempt+1 == attempts {
			return response, err
		}
		if err := sleep(request.Context(), firstRetry<<attempt); err != nil {
			return nil, err
		}
	}
}

// send reads the whole response, so that no caller has to close it. Any status but success is an error.
func (t transport) send(original *http.Request) (*http.Response, error) {
	request := original.Clone(original.Context())
	if original.GetBody != nil {
		body, err := original.GetBody()
		if err != nil {
			return nil, err
		}
		request.Body = body
	}
	response, err := t.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, err
	}
	if response.StatusCode >= http.StatusMultipleChoices {
		return nil, parseProblem(response, body)
	}
	response.Body = io.NopCloser(bytes.NewReader(body))
	return response, nil
}

// isTransient reports whether a later attempt may succeed. Of the errors without a response, only an untrusted certificate is final.
func isTransient(err error) bool {
	if problem, ok := errors.AsType[*Problem](err); ok {
		statuses := []int32{http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout}
		return slices.Contains(statuses, problem.Status) || problem.Code == "idempotency_in_progress"
	}
	_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)
	return !isUntrusted
}

func sleep(ctx context.Context, duration time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(duration):
		return nil
	}
}

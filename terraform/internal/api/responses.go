package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
)

func (p *Problem) Error() string {
	if p.Field != nil {
		return fmt.Sprintf("%s (%s)", p.Detail, *p.Field)
	}
	return p.Detail
}

// parseProblem turns an error response into a Problem. If the response does not come from Mainstay, the Problem has no code,
// so that a proxy's 404 never means that an object is gone.
func parseProblem(response *http.Response, body []byte) *Problem {
	var problem Problem
	if json.Unmarshal(body, &problem) == nil && problem.Type == "about:blank#"+problem.Code {
		return &problem
	}
	detail := fmt.Sprintf("the answer %q is not from Mainstay's API; check the server's URL and any proxy", response.Status)
	return &Problem{Status: int32(response.StatusCode), Detail: detail}
}

// HasCode reports whether Mainstay refused a request with this error code.
func HasCode(err error, code string) bool {
	problem, ok := errors.AsType[*Problem](err)
	return ok && problem.Code == code
}

// IsNotFound reports whether Mainstay itself says that an object does not exist.
func IsNotFound(err error) bool {
	return HasCode(err, "not_found")
}

// NotFound makes an error that IsNotFound accepts. Use it if a successful answer, such as a list, shows that an object is missing.
func NotFound(detail string) error {
	return &Problem{Status: http.StatusNotFound, Code: "not_found", Detail: detail}
}

// Decode takes the results of a generated request, and returns the body.
func Decode[T any](response *http.Response, err error) (T, error) {
	var body T
	if err != nil {
		return body, err
	}
	if err := json.NewDecoder(response.Body).Decode(&body); err != nil {
		return body, fmt.Errorf("the answer is not from Mainstay's API (%w); check the server's URL and any proxy", err)
	}
	return body, nil
}

type page[T any] struct {
	Items []T
	Next  *string
}

// Find looks through all pages of a list for the item with this name.
func Find[T any](name string, nameOf func(T) string, list func(cursor *string) (*http.Response, error)) (*T, error) {
	var cursor *string
	for {
		found, err := Decode[page[T]](list(cursor))
		if err != nil {
			// The cause is not wrapped, because a missing node or host does not mean that the item is missing.
			return nil, fmt.Errorf("the list could not be read: %v", err)
		}
		if found.Items == nil {
			return nil, errors.New("the answer is not a list; check the server's URL and any proxy")
		}
		for _, item := range found.Items {
			if nameOf(item) == name {
				return &item, nil
			}
		}
		if cursor = found.Next; cursor == nil {
			return nil, NotFound(fmt.Sprintf("%q was not found in the cluster", name))
		}
	}
}

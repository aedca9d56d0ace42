// Package api is the client of Mainstay's REST API. Each build generates its types and requests from openapi.json.
package api

//go:generate go tool oapi-codegen -config codegen.yaml ../../../openapi.json

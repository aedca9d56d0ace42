package provider

import (
	"fmt"
	"maps"
	"net"
	"net/url"

	"github.com/hashicorp/terraform-plugin-framework/types"

	"mainstay/terraform/internal/api"
)

// Login has the outputs with which a client connects.
type Login struct {
	Host     types.String `tfsdk:"host"`
	Port     types.Int32  `tfsdk:"port"`
	Username types.String `tfsdk:"username"`
	Password types.String `tfsdk:"password"`
	URL      types.String `tfsdk:"url"`
	TLSURL   types.String `tfsdk:"tls_url"`
}

func (own attributes) withLogin() attributes {
	maps.Copy(own, attributes{
		"host":     {types.StringType, output, "Host of the read-write endpoint."},
		"port":     {types.Int32Type, output, "Port of the read-write endpoint."},
		"username": {types.StringType, output, "Name to log in with."},
		"password": {types.StringType, output | sensitive, "Password to log in with."},
		"url":      {types.StringType, output | sensitive, "Connection URL with the password."},
		"tls_url":  {types.StringType, output | sensitive, "Connection URL that asks for TLS."},
	})
	return own
}

func loginOf(credentials api.Credentials) Login {
	return Login{
		Host:     types.StringValue(credentials.Host),
		Port:     types.Int32Value(credentials.Port),
		Username: types.StringValue(credentials.User),
		Password: types.StringValue(credentials.Password),
		URL:      types.StringValue(credentials.Url),
		TLSURL:   types.StringPointerValue(credentials.TlsUrl),
	}
}

// urlAt returns the connection URL for another endpoint of the cluster.
func urlAt(credentials api.Credentials, endpoint *api.Endpoint) types.String {
	address, err := url.Parse(credentials.Url)
	if endpoint == nil || err != nil {
		return types.StringNull()
	}
	address.Host = net.JoinHostPort(endpoint.Host, fmt.Sprint(endpoint.Port))
	return types.StringValue(address.String())
}

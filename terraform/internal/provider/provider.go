// Package provider maps Terraform's resources to Mainstay's REST API.
package provider

import (
	"context"
	"os"
	"strings"

	"github.com/hashicorp/terraform-plugin-framework/datasource"
	"github.com/hashicorp/terraform-plugin-framework/provider"
	"github.com/hashicorp/terraform-plugin-framework/provider/schema"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-framework/types"

	"mainstay/terraform/internal/api"
)

type mainstay struct{}

type providerConfig struct {
	Server   types.String `tfsdk:"server"`
	Token    types.String `tfsdk:"token"`
	ServerCA types.String `tfsdk:"server_ca"`
	Project  types.String `tfsdk:"project"`
}

// New returns the provider.
func New() provider.Provider {
	return mainstay{}
}

func (mainstay) Metadata(_ context.Context, _ provider.MetadataRequest, resp *provider.MetadataResponse) {
	resp.TypeName = "mainstay"
}

func (mainstay) Schema(_ context.Context, _ provider.SchemaRequest, resp *provider.SchemaResponse) {
	resp.Schema.Attributes = map[string]schema.Attribute{
		"server":    schema.StringAttribute{Optional: true, Description: "URL of Mainstay. Default: MAINSTAY_SERVER."},
		"token":     schema.StringAttribute{Optional: true, Sensitive: true, Description: "API token. Default: MAINSTAY_TOKEN."},
		"server_ca": schema.StringAttribute{Optional: true, Description: "PEM file with CA certificates. Default: MAINSTAY_SERVER_CA."},
		"project":   schema.StringAttribute{Optional: true, Description: "Project of new resources. Default: that of the token."},
	}
}

func (mainstay) Configure(ctx context.Context, req provider.ConfigureRequest, resp *provider.ConfigureResponse) {
	// The environment must not stand in for an unknown value, as it may name another server.
	if !req.Config.Raw.IsFullyKnown() {
		resp.Diagnostics.AddError("The provider's arguments are not known yet", "Apply the resources that they depend on first.")
		return
	}
	var config providerConfig
	resp.Diagnostics.Append(req.Config.Get(ctx, &config)...)
	client, err := config.connect()
	if err != nil {
		resp.Diagnostics.AddError("Could not configure the Mainstay provider", err.Error())
		return
	}
	resp.ResourceData = &connection{client, config.Project.ValueString()}
}

func (c providerConfig) connect() (*api.Client, error) {
	var ca []byte
	if file := orEnvironment(c.ServerCA, "MAINSTAY_SERVER_CA"); file != "" {
		var err error
		if ca, err = os.ReadFile(file); err != nil {
			return nil, err
		}
	}
	return api.Connect(orEnvironment(c.Server, "MAINSTAY_SERVER"), orEnvironment(c.Token, "MAINSTAY_TOKEN"), string(ca))
}

func orEnvironment(value types.String, variable string) string {
	if value.IsNull() {
		return strings.TrimSpace(os.Getenv(variable))
	}
	return strings.TrimSpace(value.ValueString())
}

func (mainstay) Resources(context.Context) []func() resource.Resource {
	return []func() resource.Resource{
		newResource[project]("project", projectAttributes),
		newResource[cluster]("cluster", clusterAttributes),
		newResource[database]("database", databaseAttributes),
		newResource[databaseUser]("database_user", databaseUserAttributes),
		newResource[storage]("storage", storageAttributes),
		newResource[schedule]("schedule", scheduleAttributes),
		newResource[notifier]("notifier", notifierAttributes),
	}
}

func (mainstay) DataSources(context.Context) []func() datasource.DataSource {
	return nil
}

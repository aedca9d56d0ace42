package provider

import (
	"context"
	"net/http"
	"time"

	"github.com/hashicorp/terraform-plugin-framework/types"

	"mainstay/terraform/internal/api"
)

// importedAccess stands for a user that keeps the grants of a migration's source.
const importedAccess = "imported"

// noExpiry is the expires_at that the API writes as null.
const noExpiry = "never"

var databaseUserAttributes = inProject(attributes{
	"cluster_id":             {types.StringType, required | replaces, "ID of the cluster."},
	"name":                   {types.StringType, required | replaces, "Name of the user."},
	"access":                 {types.StringType, required, "One of read-only, read-write, owner and replication. RabbitMQ has consume in place of read-only. A user that came with a migration and keeps its own grants has the access imported."},
	"databases":              {stringSet, defaulted, "Databases, or virtual hosts of RabbitMQ, that the user is limited to. If empty, it can use all."},
	"accept_vulnerabilities": {stringSet, 0, "IDs of the known vulnerabilities that the build may have in the limits of keys."},
	"keys":                   {stringSet, defaulted, "Patterns or prefixes of the keys, topics or indices that the user is limited to. If empty, it can use all."},
	"connection_limit":       {types.Int32Type, defaulted, "Most connections to each node. 0 means no limit."},
	"statement_timeout_ms":   {types.Int32Type, defaulted, "Milliseconds after which a statement is cancelled. 0 means no limit."},
	"expires_at":             {types.StringType, defaulted | normalized, "When the user is disabled, as an RFC 3339 time, or never."},
}).withLogin()

type databaseUser struct {
	InCluster
	Login
	Access           types.String `tfsdk:"access"`
	Databases        types.Set    `tfsdk:"databases"`
	Accepted         types.Set    `tfsdk:"accept_vulnerabilities"`
	Keys             types.Set    `tfsdk:"keys"`
	ConnectionLimit  types.Int32  `tfsdk:"connection_limit"`
	StatementTimeout types.Int32  `tfsdk:"statement_timeout_ms"`
	ExpiresAt        types.String `tfsdk:"expires_at"`
}

func (u *databaseUser) creation() api.CreateDbUser {
	// A limit of 0 means none, so it is left out of the request.
	noLimit := types.Int32Value(0)
	return api.CreateDbUser{
		Name:                  u.name(),
		Access:                api.DbAccess(u.Access.ValueString()),
		Databases:             toStrings[string](u.Databases),
		Keys:                  toStrings[string](u.Keys),
		AcceptVulnerabilities: toStrings[string](u.Accepted),
		ConnectionLimit:       toInt32(changed(u.ConnectionLimit, noLimit)),
		StatementTimeoutMs:    toInt32(changed(u.StatementTimeout, noLimit)),
		Expires:               toString(changed(u.ExpiresAt, types.StringValue(noExpiry))),
	}
}

func (u *databaseUser) create(ctx context.Context, s session, key *string) error {
	return s.Run(ctx, func() (*http.Response, error) {
		return s.CreateDbUser(ctx, u.clusterID(), &api.CreateDbUserParams{IdempotencyKey: key}, u.creation())
	})
}

func (u *databaseUser) read(ctx context.Context, s session) error {
	if _, err := u.readCluster(ctx, s); err != nil {
		return err
	}
	found, err := api.Find(u.name(), func(each api.DbUser) string { return each.Name }, func(cursor *string) (*http.Response, error) {
		return s.ListDbUsers(ctx, u.clusterID(), &api.ListDbUsersParams{Cursor: cursor})
	})
	if err != nil {
		return err
	}
	credentials, err := api.Decode[api.Credentials](s.ShowDbUserCredentials(ctx, u.clusterID(), u.name(), nil))
	if err != nil {
		return err
	}
	u.ID = types.StringValue(u.address())
	u.Login = loginOf(credentials)
	u.Access = types.StringValue(string(found.Access))
	if orZero(found.KeepsGrants) {
		u.Access = types.StringValue(importedAccess)
	}
	u.Databases = fromStrings(found.Databases)
	u.Keys = fromStrings(found.Keys)
	u.ConnectionLimit = types.Int32Value(orZero(found.ConnectionLimit))
	u.StatementTimeout = types.Int32Value(orZero(found.StatementTimeoutMs))
	u.ExpiresAt = types.StringValue(noExpiry)
	if found.ExpiresAt != nil {
		u.ExpiresAt = types.StringValue(found.ExpiresAt.UTC().Format(time.RFC3339))
	}
	return nil
}

// planChange marks the URLs as unknown if the user's databases change, because the URLs name one of them.
func (u *databaseUser) planChange(prior *databaseUser) error {
	if !u.Databases.Equal(prior.Databases) {
		u.URL = types.StringUnknown()
		u.TLSURL = types.StringUnknown()
	}
	return nil
}

func (u *databaseUser) change(prior *databaseUser) api.PatchDbUser {
	// Any access level would replace the grants of an imported user.
	var access *api.DbAccess
	if u.Access.ValueString() != importedAccess || !u.Access.Equal(prior.Access) {
		access = new(api.DbAccess(u.Access.ValueString()))
	}
	return api.PatchDbUser{
		Access:                access,
		Databases:             toStrings[string](changed(u.Databases, prior.Databases)),
		Keys:                  toStrings[string](changed(u.Keys, prior.Keys)),
		AcceptVulnerabilities: toStrings[string](u.Accepted),
		ConnectionLimit:       toInt32(changed(u.ConnectionLimit, prior.ConnectionLimit)),
		StatementTimeoutMs:    toInt32(changed(u.StatementTimeout, prior.StatementTimeout)),
		Expires:               toString(changed(u.ExpiresAt, prior.ExpiresAt)),
	}
}

func (u *databaseUser) update(ctx context.Context, s session, prior *databaseUser) error {
	return s.Run(ctx, func() (*http.Response, error) { return s.SetDbUser(ctx, u.clusterID(), u.name(), nil, u.change(prior)) })
}

func (u *databaseUser) destroy(ctx context.Context, s session) error {
	return s.Run(ctx, func() (*http.Response, error) {
		return s.DeleteDbUser(ctx, u.clusterID(), u.name(), nil, api.Confirm{Confirm: toString(u.Name)})
	})
}

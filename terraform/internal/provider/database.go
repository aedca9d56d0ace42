package provider

import (
	"context"
	"net/http"

	"github.com/hashicorp/terraform-plugin-framework/types"

	"mainstay/terraform/internal/api"
)

var databaseAttributes = inProject(attributes{
	"cluster_id":      {types.StringType, required | immutable, "ID of the cluster."},
	"name":            {types.StringType, required | immutable, "Name of the database."},
	"drop_on_destroy": {types.BoolType, 0, "Whether a destroy drops the database, after a backup. By default it stays in its cluster."},
	"allow_data_loss": {types.BoolType, 0, "Whether the drop may lose rows or messages that its backup lacks."},
})

type database struct {
	InCluster
	DropOnDestroy types.Bool `tfsdk:"drop_on_destroy"`
	AllowDataLoss types.Bool `tfsdk:"allow_data_loss"`
}

func (d *database) create(ctx context.Context, s session, key *string) error {
	return s.Run(ctx, func() (*http.Response, error) {
		return s.CreateDatabase(ctx, d.clusterID(), &api.CreateDatabaseParams{IdempotencyKey: key}, api.CreateDatabase{Name: d.name()})
	})
}

func (d *database) read(ctx context.Context, s session) error {
	owner, err := d.readCluster(ctx, s)
	if err != nil {
		return err
	}
	if owner.Status == api.ClusterStatusStopped && d.id() != "" {
		s.warn("A database could not be checked", "Cluster %s is stopped, so database %s is assumed to exist.", owner.Name, d.name())
		return nil
	}
	_, err = api.Find(d.name(), func(each api.Database) string { return each.Name }, func(cursor *string) (*http.Response, error) {
		return s.ListDatabases(ctx, d.clusterID(), &api.ListDatabasesParams{Cursor: cursor})
	})
	d.ID = types.StringValue(d.address())
	return err
}

// update sends nothing: only drop_on_destroy and allow_data_loss can change, and those exist only in the state.
func (d *database) update(context.Context, session, *database) error {
	return nil
}

func (d *database) checkDestroy(ctx context.Context, s session) error {
	if !d.DropOnDestroy.ValueBool() {
		return nil
	}
	s.warn("A database will be dropped", "Database %s is backed up first. A final backup of its cluster will not have it.", d.name())
	return s.requireUnprotected(ctx, d.clusterID())
}

// destroy keeps the database by default. Terraform destroys it before its cluster, whose final backup would then lack the data.
func (d *database) destroy(ctx context.Context, s session) error {
	if !d.DropOnDestroy.ValueBool() {
		s.warn("The database is not dropped", "Database %s stays in its cluster, because drop_on_destroy is not set.", d.name())
		return nil
	}
	if err := s.requireUnprotected(ctx, d.clusterID()); err != nil {
		return err
	}
	return s.Run(ctx, func() (*http.Response, error) {
		params := &api.DeleteDatabaseParams{AllowDataLoss: toSwitch(d.AllowDataLoss)}
		return s.DeleteDatabase(ctx, d.clusterID(), d.name(), params, api.DeleteDatabase{Confirm: toString(d.Name)})
	})
}

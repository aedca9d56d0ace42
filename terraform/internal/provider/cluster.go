package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/hashicorp/terraform-plugin-framework/attr"
	"github.com/hashicorp/terraform-plugin-framework/types"

	"mainstay/terraform/internal/api"
)

var clusterAttributes = inProject(attributes{
	"name":                   {types.StringType, required | immutable, "Name of the cluster."},
	"engine":                 {types.StringType, required | immutable | normalized | namesEngine, "Database engine, such as postgres."},
	"version":                {types.StringType, defaulted, "Version to start with, such as 18. Upgrades do not change it."},
	"install":                {types.BoolType, 0, "Whether to download the engine if no installed version matches."},
	"locale":                 {types.StringType, immutable, "Sort order of text, such as en-US."},
	"multi_primary":          {types.BoolType, defaulted | immutable, "Whether all nodes accept writes."},
	"shards":                 {types.Int32Type, defaulted | immutable, "Number of shards."},
	"plan":                   {types.StringType, defaulted | normalized | ignoresCase, "Plan that sets the size of each node."},
	"replicas":               {types.Int32Type, defaulted, "Number of nodes besides the first, in each shard."},
	"settings":               {stringMap, normalized, "Engine parameters. Those that are not named are left alone."},
	"allow_list":             {stringSet, defaulted | normalized, "Addresses and networks that can connect. Default: all. To open a cluster again, list 0.0.0.0/0 and ::/0."},
	"require_tls":            {types.BoolType, defaulted, "Whether clients without TLS are refused. Default: true on a network address."},
	"auto_failover":          {types.BoolType, defaulted, "Whether a replica takes over if the primary fails."},
	"protected":              {types.BoolType, defaulted, "Whether termination protection is on."},
	"storages":               {stringSet, defaulted | normalized, "Names of the storages for backups and the WAL archive. Default: local and an off-site one."},
	"pitr_days":              {types.Int64Type, defaulted, "Days of point-in-time recovery. 0 turns it off. Default: 7, if the engine has it."},
	"first_backup":           {types.BoolType, 0, "Whether the creation ends with a backup. Default: true."},
	"accept_vulnerabilities": {stringSet, 0, "IDs of the known vulnerabilities that the build may have, if no fixed one can be had."},
	"pitr_storages":          {stringSet, defaulted | normalized, "Names of the storages for the WAL archive. Default: the cluster's storages."},
	"maintenance_window":     {types.StringType, defaulted | normalized | ignoresCase, "Weekly window, or off. Default: sun 03:00-05:00, with patches."},
	"time_zone":              {types.StringType, defaulted | normalized | ignoresCase, "Time zone of the maintenance window."},
	"auto_upgrade":           {types.BoolType, defaulted, "Whether patch releases are applied in the window."},
	"weekly_restart":         {types.BoolType, defaulted, "Whether the nodes restart in the window every week."},
	"allow_data_loss":        {types.BoolType, 0, "Whether a resize, a removal of nodes or a destroy may lose rows or messages that only a running server has."},
	"running_version":        {types.StringType, output, "Version that runs now."},
	"read_only_url":          {types.StringType, output | sensitive, "Connection URL of the replicas."},
}).withLogin()

type cluster struct {
	InProject
	Login
	Engine         types.String `tfsdk:"engine"`
	Version        types.String `tfsdk:"version"`
	Install        types.Bool   `tfsdk:"install"`
	Locale         types.String `tfsdk:"locale"`
	MultiPrimary   types.Bool   `tfsdk:"multi_primary"`
	Shards         types.Int32  `tfsdk:"shards"`
	Plan           types.String `tfsdk:"plan"`
	Replicas       types.Int32  `tfsdk:"replicas"`
	Settings       types.Map    `tfsdk:"settings"`
	AllowList      types.Set    `tfsdk:"allow_list"`
	RequireTLS     types.Bool   `tfsdk:"require_tls"`
	AutoFailover   types.Bool   `tfsdk:"auto_failover"`
	Protected      types.Bool   `tfsdk:"protected"`
	Storages       types.Set    `tfsdk:"storages"`
	FirstBackup    types.Bool   `tfsdk:"first_backup"`
	Accepted       types.Set    `tfsdk:"accept_vulnerabilities"`
	PITRDays       types.Int64  `tfsdk:"pitr_days"`
	PITRStorages   types.Set    `tfsdk:"pitr_storages"`
	Window         types.String `tfsdk:"maintenance_window"`
	TimeZone       types.String `tfsdk:"time_zone"`
	AutoUpgrade    types.Bool   `tfsdk:"auto_upgrade"`
	WeeklyRestart  types.Bool   `tfsdk:"weekly_restart"`
	AllowDataLoss  types.Bool   `tfsdk:"allow_data_loss"`
	RunningVersion types.String `tfsdk:"running_version"`
	ReadOnlyURL    types.String `tfsdk:"read_only_url"`
}

func (c *cluster) validate() error {
	if isSet(c.Storages) && len(c.Storages.Elements()) == 0 {
		return errors.New("storages cannot be empty; name a storage, or leave storages out")
	}
	if isSet(c.PITRStorages) && c.PITRDays.IsNull() {
		return errors.New("pitr_storages does not turn on point-in-time recovery; set pitr_days too")
	}
	if isSet(c.PITRStorages) && len(c.PITRStorages.Elements()) == 0 && c.PITRDays.ValueInt64() > 0 {
		return errors.New("pitr_storages cannot be empty; name a storage, or turn point-in-time recovery off with pitr_days = 0")
	}
	window := strings.ToLower(strings.TrimSpace(c.Window.ValueString()))
	needsWindow := c.AutoUpgrade.ValueBool() || c.WeeklyRestart.ValueBool() || c.TimeZone.ValueString() != ""
	if needsWindow && (window == "off" || window == "none") {
		return errors.New("auto_upgrade, weekly_restart and time_zone need a maintenance_window; leave them out to turn the window off")
	}
	return nil
}

// creation returns the body of the request that creates the cluster.
func (c *cluster) creation() api.CreateCluster {
	body := api.CreateCluster{
		Name:              c.name(),
		Engine:            c.Engine.ValueString(),
		Version:           toString(c.Version),
		Install:           toBool(c.Install),
		Locale:            toString(c.Locale),
		Shards:            toInt32(c.Shards),
		Plan:              toString(c.Plan),
		Replicas:          toInt32(c.Replicas),
		Settings:          new(c.settings()),
		AllowList:         new(c.allowList(nil)),
		RequireTls:        toBool(c.RequireTLS),
		AutoFailover:      toBool(c.AutoFailover),
		Storages:          toStrings[string](c.Storages),
		FirstBackup:       toBool(c.FirstBackup),
		MaintenanceWindow: new(c.windowChange(&cluster{})),
	}
	body.AcceptVulnerabilities = toStrings[string](c.Accepted)
	if isSet(c.PITRDays) {
		body.PointInTime = new(c.pitr())
	}
	if c.MultiPrimary.ValueBool() {
		body.Mode = new(api.ModeMultiPrimary)
	}
	return body
}

func (c *cluster) create(ctx context.Context, s session, key *string) error {
	// Ctrl-C does not cancel this request, because the state needs the ID in its answer.
	uninterrupted := context.WithoutCancel(ctx)
	operation, err := api.Decode[api.Operation](s.CreateCluster(uninterrupted, &api.CreateClusterParams{IdempotencyKey: key}, c.creation()))
	if err != nil {
		return err
	}
	c.ID = types.StringValue(orZero(operation.Object).Id)
	if err := s.Wait(ctx, operation.Id); err != nil {
		return err
	}
	// If the idempotency key is from an earlier run, the answer may name a cluster that was deleted since.
	if _, err := s.liveCluster(ctx, c.id()); err != nil {
		return err
	}
	// This sets protected, which the creation does not take. auto_failover is passed as unchanged.
	return c.updateFlags(ctx, s, &cluster{AutoFailover: c.AutoFailover})
}

func (c *cluster) read(ctx context.Context, s session) error {
	found, err := s.liveCluster(ctx, cmp.Or(c.id(), c.name()))
	if err != nil {
		return err
	}
	if orZero(found.Attached) {
		return errors.New("the cluster is attached, and the provider manages only clusters that Mainstay runs")
	}
	c.observe(found)
	c.checkTLS(ctx, s)
	// The cluster exists, so the following errors are not wrapped and cannot count as "not found".
	if err := c.readSettings(ctx, s); err != nil {
		return fmt.Errorf("its settings could not be read: %v", err)
	}
	credentials, err := api.Decode[api.Credentials](s.ShowCredentials(ctx, c.id(), nil))
	if err != nil {
		return fmt.Errorf("its credentials could not be read: %v", err)
	}
	c.Login = loginOf(credentials)
	c.ReadOnlyURL = urlAt(credentials, found.Endpoints.ReadOnly)
	return nil
}

// observe copies the server's cluster into the attributes. None of them changes in a failover, so a failover causes no drift.
// The attribute version keeps its configured value, and is the running major version if it has none.
func (c *cluster) observe(found api.Cluster) {
	c.Named = Named{types.StringValue(found.Id), types.StringValue(found.Name)}
	c.Engine = types.StringValue(found.Engine)
	c.RunningVersion = types.StringValue(found.Version)
	if !isSet(c.Version) {
		major, _, _ := strings.Cut(found.Version, ".")
		c.Version = types.StringValue(major)
	}
	shards := len(orZero(found.Shards))
	c.Shards = types.Int32Value(int32(shards))
	c.Replicas = types.Int32Value(int32(len(found.Nodes)/max(shards, 1) - 1))
	c.MultiPrimary = types.BoolValue(found.Mode == api.ModeMultiPrimary)
	c.Plan = types.StringPointerValue(found.Plan)
	c.RequireTLS = types.BoolValue(orZero(found.RequireTls))
	c.AutoFailover = types.BoolValue(found.AutoFailover)
	c.Protected = types.BoolValue(found.Protected)

	var networks []string
	for _, entry := range found.AllowList {
		networks = append(networks, entry.Cidr)
	}
	c.AllowList = fromStrings(networks)
	c.Storages = fromStrings(orZero(found.Storages))

	pitr := orZero(found.PointInTime)
	var storages []string
	for _, each := range pitr.Storages {
		storages = append(storages, each.Storage)
	}
	c.PITRDays = types.Int64Value(orZero(pitr.KeepDays))
	if pitr.On {
		c.PITRStorages = fromStrings(storages)
	}

	window := orZero(found.MaintenanceWindow)
	c.Window = types.StringValue(cmp.Or(window.Window, "off"))
	c.TimeZone = types.StringValue(window.TimeZone)
	c.AutoUpgrade = types.BoolValue(window.AutoUpgrade)
	c.WeeklyRestart = types.BoolValue(window.WeeklyRestart)
}

// checkTLS warns if a host does not enforce require_tls, because a change succeeds even while a host is away.
func (c *cluster) checkTLS(ctx context.Context, s session) {
	if !c.RequireTLS.ValueBool() {
		return
	}
	found, err := api.Decode[api.ClusterTls](s.ShowTls(ctx, c.id(), nil))
	if err != nil {
		s.warn("Required TLS could not be checked", "Cluster %s: %v.", c.name(), err)
	} else if !found.Enforced {
		s.warn("Clients may still connect without TLS", "Cluster %s: %s.", c.name(), strings.Join(found.Warnings, "; "))
	}
}

// readSettings reads only the named settings, because Mainstay chooses others to suit the plan.
func (c *cluster) readSettings(ctx context.Context, s session) error {
	if !isSet(c.Settings) {
		return nil
	}
	found, err := api.Decode[api.Settings](s.ShowSettings(ctx, c.id(), nil))
	if err != nil {
		return err
	}
	values := map[string]attr.Value{}
	for name := range c.settings() {
		if value, ok := found.Settings[name]; ok {
			values[name] = types.StringValue(value)
		}
	}
	c.Settings = types.MapValueMust(types.StringType, values)
	for _, waiting := range orZero(found.Waiting) {
		s.warn("A setting waits for a restart", "%s takes effect after `mainstay cluster restart %s`.", waiting.Name, c.name())
	}
	return nil
}

func (c *cluster) checkDestroy(ctx context.Context, s session) error {
	if err := s.requireUnprotected(ctx, c.id()); err != nil {
		return err
	}
	// The dry run fails if the token may not delete the cluster, or if no final backup can be made.
	params := &api.DeleteClusterParams{DryRun: new("true"), AllowDataLoss: toSwitch(c.AllowDataLoss)}
	_, err := s.DeleteCluster(ctx, c.id(), params, api.DeleteCluster{})
	if api.HasCode(err, "operation_in_progress") {
		return nil
	}
	return err
}

func (c *cluster) destroy(ctx context.Context, s session) error {
	return s.Run(ctx, func() (*http.Response, error) {
		params := &api.DeleteClusterParams{AllowDataLoss: toSwitch(c.AllowDataLoss)}
		return s.DeleteCluster(ctx, c.id(), params, api.DeleteCluster{Confirm: toString(c.Name)})
	})
}

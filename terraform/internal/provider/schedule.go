package provider

import (
	"context"
	"fmt"
	"net/http"

	"github.com/hashicorp/terraform-plugin-framework/types"

	"mainstay/terraform/internal/api"
)

// Each cluster is created with a schedule of this name.
const defaultSchedule = "default"

var scheduleAttributes = inProject(attributes{
	"cluster_id":     {types.StringType, required | replaces, "ID of the cluster."},
	"name":           {types.StringType, required | replaces, "Name of the schedule. Each cluster starts with the one named default."},
	"days":           {stringSet, defaulted | normalized, "Days of the week, mon to sun, or weekdays."},
	"times":          {stringSet, defaulted | normalized, "Times of day, such as 02:30."},
	"time_zone":      {types.StringType, defaulted | normalized | ignoresCase, "Time zone, such as Europe/Berlin."},
	"storages":       {stringSet, defaulted | normalized, "Names of the storages that get a copy. Default: the cluster's storages."},
	"retention_days": {types.Int64Type, defaulted, "Days to keep backups."},
	"keep_last":      {types.Int32Type, defaulted, "Number of recent backups to keep, regardless of age."},
	"stop_nodes":     {types.BoolType, defaulted, "Whether each backup stops all nodes for a short time, so that it has RabbitMQ's messages."},
	"enabled":        {types.BoolType, defaulted, "Whether the schedule runs."},
})

type schedule struct {
	InCluster
	Days          types.Set    `tfsdk:"days"`
	Times         types.Set    `tfsdk:"times"`
	TimeZone      types.String `tfsdk:"time_zone"`
	Storages      types.Set    `tfsdk:"storages"`
	RetentionDays types.Int64  `tfsdk:"retention_days"`
	KeepLast      types.Int32  `tfsdk:"keep_last"`
	StopNodes     types.Bool   `tfsdk:"stop_nodes"`
	Enabled       types.Bool   `tfsdk:"enabled"`
}

// create checks that the name is free, because the same request also changes a schedule, and would overwrite somebody else's.
// It takes over only the cluster's default schedule, or one that an interrupted run has created.
func (c *schedule) create(ctx context.Context, s session, key *string) error {
	_, err := c.find(ctx, s)
	if api.IsNotFound(err) {
		return c.save(ctx, s, &schedule{}, key)
	}
	if err == nil && c.name() != defaultSchedule {
		err = c.requireCreatedWith(ctx, s, key)
	}
	if err != nil {
		return err
	}
	return c.save(ctx, s, &schedule{}, nil)
}

// requireCreatedWith fails unless an interrupted run has created the existing schedule with this key. Repeating that request
// would change a foreign schedule, so a preview asks instead: the server refuses it if the key was used for another request.
func (c *schedule) requireCreatedWith(ctx context.Context, s session, key *string) error {
	params := &api.PreviewScheduleParams{IdempotencyKey: key}
	_, err := s.PreviewSchedule(ctx, c.clusterID(), params, api.SetSchedule{Name: toString(c.Name)})
	if api.HasCode(err, "idempotency_mismatch") {
		return nil
	}
	if err != nil {
		return err
	}
	return fmt.Errorf("it exists already; import it with the ID %s", c.address())
}

func (c *schedule) find(ctx context.Context, s session) (*api.Schedule, error) {
	if _, err := c.readCluster(ctx, s); err != nil {
		return nil, err
	}
	return api.Find(c.name(), func(each api.Schedule) string { return each.Name }, func(cursor *string) (*http.Response, error) {
		return s.ListClusterSchedules(ctx, c.clusterID(), &api.ListClusterSchedulesParams{Cursor: cursor})
	})
}

func (c *schedule) read(ctx context.Context, s session) error {
	found, err := c.find(ctx, s)
	if err != nil {
		return err
	}
	c.ID = types.StringValue(found.Id)
	c.Days = fromStrings(found.Days)
	c.Times = fromStrings(orZero(found.Times))
	c.TimeZone = types.StringValue(found.TimeZone)
	c.Storages = fromStrings(found.Storages)
	c.RetentionDays = types.Int64PointerValue(found.Retention.Days)
	c.KeepLast = types.Int32PointerValue(found.Retention.KeepLast)
	c.StopNodes = types.BoolValue(orZero(found.StopNodes))
	c.Enabled = types.BoolValue(found.Enabled)
	return nil
}

func (c *schedule) change(prior *schedule) api.SetSchedule {
	return api.SetSchedule{
		Name:          toString(c.Name),
		Days:          toStrings[api.Weekday](changed(c.Days, prior.Days)),
		Times:         toStrings[string](changed(c.Times, prior.Times)),
		TimeZone:      toString(changed(c.TimeZone, prior.TimeZone)),
		Storages:      toStrings[string](changed(c.Storages, prior.Storages)),
		RetentionDays: toInt64(changed(c.RetentionDays, prior.RetentionDays)),
		KeepLast:      toInt32(changed(c.KeepLast, prior.KeepLast)),
		StopNodes:     toBool(changed(c.StopNodes, prior.StopNodes)),
	}
}

func (c *schedule) update(ctx context.Context, s session, prior *schedule) error {
	return c.save(ctx, s, prior, nil)
}

// save creates or changes the schedule, and then pauses or resumes it if enabled has changed.
func (c *schedule) save(ctx context.Context, s session, prior *schedule, key *string) error {
	params := &api.SetScheduleParams{IdempotencyKey: key}
	saved, err := api.Decode[api.Schedule](s.SetSchedule(ctx, c.clusterID(), params, c.change(prior)))
	if err != nil || !isSet(changed(c.Enabled, prior.Enabled)) || c.Enabled.ValueBool() == saved.Enabled {
		return err
	}
	if saved.Enabled {
		_, err = s.PauseSchedule(ctx, saved.Id, nil)
	} else {
		_, err = s.ResumeSchedule(ctx, saved.Id, nil)
	}
	return err
}

// destroy leaves the default schedule, because the cluster's final backup goes to the storages of its schedules.
func (c *schedule) destroy(ctx context.Context, s session) error {
	if c.name() == defaultSchedule {
		s.warn("The default schedule is kept", "It stays with its cluster, and only leaves the state.")
		return nil
	}
	_, err := s.RemoveSchedule(ctx, c.id(), nil)
	return err
}

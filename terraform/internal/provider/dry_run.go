package provider

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"time"

	"github.com/hashicorp/terraform-plugin-framework/resource"

	"mainstay/terraform/internal/api"
)

// A host that does not answer delays the plan of a resource by this much at most.
const dryRunTimeout = 30 * time.Second

// dryRunner is a resource whose values the server can check. Prior is empty for a new object.
// A storage is no dryRunner, because its check needs the bucket or directory, which the same apply may create.
type dryRunner[M any] interface {
	dryRun(ctx context.Context, s session, prior *M) error
}

// checkValues sends a planned creation or change to the server as a dry run, so that an invalid value fails in the plan.
// It does nothing until all arguments are known, because the server judges them together.
func (l *lifecycle[M, P]) checkValues(ctx context.Context, req resource.ModifyPlanRequest, resp *resource.ModifyPlanResponse) {
	object, prior, verb := P(new(M)), new(M), "create"
	runner, ok := any(object).(dryRunner[M])
	// A destroy and an unchanged object need no check. Nor does a replacement: Terraform plans it a second time, as a creation.
	if !ok || resp.Plan.Raw.IsNull() || resp.Plan.Raw.Equal(req.State.Raw) || len(resp.RequiresReplace) > 0 || !req.Config.Raw.IsFullyKnown() {
		return
	}
	if !req.State.Raw.IsNull() {
		verb = "change"
		resp.Diagnostics.Append(req.State.Get(ctx, prior)...)
	}
	if resp.Diagnostics.Append(resp.Plan.Get(ctx, object)...); resp.Diagnostics.HasError() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, dryRunTimeout)
	defer cancel()
	s, err := object.open(ctx, l.connection, &resp.Diagnostics)
	// The same run may create the project. The provider's own project accepts the same values.
	if errors.Is(err, errNoProject) {
		s, err = new(InProject).open(ctx, l.connection, &resp.Diagnostics)
	}
	// Of the errors of open, only a cluster in another project is reported here.
	if err == nil {
		err = runner.dryRun(ctx, s, prior)
	} else if !errors.Is(err, errOtherProject) {
		return
	}
	if err != nil {
		resp.Diagnostics.AddError("Cannot "+verb+" "+l.title(object), err.Error())
	}
}

// invalidValue returns the error of a dry run only if it is about a value. Any other obstacle may be gone when the change is applied.
func invalidValue(_ *http.Response, err error) error {
	problem, ok := errors.AsType[*api.Problem](err)
	if !ok || problem.Status != http.StatusUnprocessableEntity || problem.Install != nil {
		return nil
	}
	// An answer without a code is not from Mainstay. The other two codes are about the hosts, not about a value.
	switch problem.Code {
	case "", "machine_too_small", "engine_not_installed":
		return nil
	}
	return err
}

// dryRun checks the creation of a cluster, or each changed part of one. It leaves out the storages, which the same apply may create.
func (c *cluster) dryRun(ctx context.Context, s session, prior *cluster) error {
	yes, pitr := new("true"), c.pitr()
	pitr.Storages = nil
	if prior.id() == "" {
		body := c.creation()
		body.Storages = nil
		if body.PointInTime != nil {
			body.PointInTime = &pitr
		}
		return invalidValue(s.CreateCluster(ctx, &api.CreateClusterParams{DryRun: yes}, body))
	}
	var refusals []error
	check := func(response *http.Response, err error) { refusals = append(refusals, invalidValue(response, err)) }
	if !c.AllowList.Equal(prior.AllowList) {
		check(s.SetAllowList(ctx, c.id(), &api.SetAllowListParams{DryRun: yes}, api.SetAllowList{AllowList: c.allowList(nil)}))
	}
	if !maps.Equal(c.settings(), prior.settings()) {
		check(s.PatchSettings(ctx, c.id(), &api.PatchSettingsParams{DryRun: yes}, c.settingsChange(prior)))
	}
	if !c.Plan.Equal(prior.Plan) {
		response, err := s.ResizeCluster(ctx, c.id(), &api.ResizeClusterParams{DryRun: yes}, api.NodeSize{Plan: toString(c.Plan)})
		// Only an error about the plan counts. A resize also checks the current settings, but the apply changes those first.
		if problem, ok := errors.AsType[*api.Problem](err); ok && orZero(problem.Field) == "plan" {
			check(response, err)
		}
	}
	if !c.PITRDays.Equal(prior.PITRDays) {
		check(s.SetPointInTime(ctx, c.id(), &api.SetPointInTimeParams{DryRun: yes}, pitr))
	}
	if body := c.windowChange(prior); body != (api.SetMaintenanceWindow{}) {
		check(s.SetMaintenanceWindow(ctx, c.id(), &api.SetMaintenanceWindowParams{DryRun: yes}, body))
	}
	return errors.Join(refusals...)
}

func (d *database) dryRun(ctx context.Context, s session, prior *database) error {
	if prior.id() != "" {
		return nil
	}
	return invalidValue(s.CreateDatabase(ctx, d.clusterID(), &api.CreateDatabaseParams{DryRun: new("true")}, api.CreateDatabase{Name: d.name()}))
}

// dryRun names no databases, which the same apply may create.
func (u *databaseUser) dryRun(ctx context.Context, s session, prior *databaseUser) error {
	user := *u
	user.Databases = fromStrings([]string{})
	if prior.id() == "" {
		return invalidValue(s.CreateDbUser(ctx, u.clusterID(), &api.CreateDbUserParams{DryRun: new("true")}, user.creation()))
	}
	return invalidValue(s.SetDbUser(ctx, u.clusterID(), u.name(), &api.SetDbUserParams{DryRun: new("true")}, user.change(prior)))
}

// dryRun leaves out the storages, which the same apply may create. Schedules have a preview in place of a dry run.
func (c *schedule) dryRun(ctx context.Context, s session, prior *schedule) error {
	body := c.change(prior)
	body.Storages = nil
	return invalidValue(s.PreviewSchedule(ctx, c.clusterID(), nil, body))
}

func (n *notifier) dryRun(ctx context.Context, s session, prior *notifier) error {
	if prior.id() == "" {
		return invalidValue(s.AddNotifier(ctx, &api.AddNotifierParams{DryRun: new("true")}, n.creation()))
	}
	return invalidValue(s.SetNotifier(ctx, n.id(), &api.SetNotifierParams{DryRun: new("true")}, n.change(prior)))
}

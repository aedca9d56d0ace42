package provider

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/terraform-plugin-framework/path"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-go/tftypes"

	"mainstay/terraform/internal/api"
)

// addressAttributes name an object, in the order of an import's ID.
var addressAttributes = []string{"project", "cluster_id", "name"}

// dataHolder is a resource that holds data, and so must never be replaced: a cluster or a database.
type dataHolder interface {
	checkDestroy(ctx context.Context, s session) error
}

// changePlanner is a resource that refuses some changes, or whose outputs follow from a change.
type changePlanner[M any] interface {
	planChange(prior *M) error
}

// defaultPlanner is a changePlanner with an argument that, if it is left out, follows the change of another one.
type defaultPlanner[M any] interface {
	planDefaults(config, prior *M)
}

// ModifyPlan runs in the plan, and again before each change is applied. Values that are unknown at first are checked then.
func (l *lifecycle[M, P]) ModifyPlan(ctx context.Context, req resource.ModifyPlanRequest, resp *resource.ModifyPlanResponse) {
	_, holdsData := any(new(M)).(dataHolder)
	// The cases are a change, a destroy (the plan is null) and a creation (the state is null).
	switch {
	case !req.State.Raw.IsNull() && !req.Plan.Raw.IsNull():
		l.planAttributes(ctx, req, resp, holdsData)
		l.planChange(ctx, req, resp)
	case holdsData && req.Plan.Raw.IsNull():
		l.checkDestroy(ctx, req, resp)
	case holdsData:
		l.checkCreate(ctx, req, resp)
	}
	l.checkValues(ctx, req, resp)
}

func (l *lifecycle[M, P]) ValidateConfig(ctx context.Context, req resource.ValidateConfigRequest, resp *resource.ValidateConfigResponse) {
	if object, ok := any(new(M)).(interface{ validate() error }); ok {
		resp.Diagnostics.Append(req.Config.Get(ctx, object)...)
		if err := object.validate(); err != nil {
			resp.Diagnostics.AddError("Invalid argument", err.Error())
		}
	}
}

// planAttributes builds the plan of an existing object from its configuration and the attributes' traits. Each attribute keeps its
// prior value, changes in place, forces a replacement, or is refused. The first case that matches decides.
func (l *lifecycle[M, P]) planAttributes(ctx context.Context, req resource.ModifyPlanRequest, resp *resource.ModifyPlanResponse, holdsData bool) {
	prior := fields(req.State.Raw)
	planned := fields(req.Config.Raw)
	for name, each := range l.attributes {
		switch {
		case each.is(defaulted|output) && planned[name].IsNull():
			planned[name] = prior[name]
		case planned[name].Equal(prior[name]):
		case l.isRespelled(ctx, req, each, planned[name], prior[name]):
			planned[name] = prior[name]
		// An unknown cluster_id means that the cluster is replaced. Its users and schedules would go before its protection is checked.
		case (holdsData || name == "cluster_id") && slices.Contains(addressAttributes, name) && !planned[name].IsKnown():
			detail := "Its value is not known in the plan, which could hide a replacement. Use a value that is known before the apply."
			resp.Diagnostics.AddAttributeError(path.Root(name), "Cannot change "+name, detail)
		case each.is(replaces), each.is(removalReplaces) && planned[name].IsNull():
			resp.RequiresReplace.Append(path.Root(name))
		case each.is(immutable) && planned[name].IsKnown():
			detail := "Mainstay cannot change it in place, and the provider does not replace the object, which could lose data. " +
				"Use the value that the state has, or add a second resource with another name."
			resp.Diagnostics.AddAttributeError(path.Root(name), "Cannot change "+name, detail)
		}
	}
	resp.Plan.Raw = tftypes.NewValue(req.Plan.Raw.Type(), planned)
}

// isRespelled reports whether two names mean the same. Terraform then allows the plan to keep the prior one.
func (l *lifecycle[M, P]) isRespelled(ctx context.Context, req resource.ModifyPlanRequest, each attribute, planned, prior tftypes.Value) bool {
	var now, before, project string
	if !each.is(ignoresCase|namesEngine) || prior.IsNull() || planned.As(&now) != nil || prior.As(&before) != nil {
		return false
	}
	if each.is(namesEngine) && fields(req.State.Raw)["project_id"].As(&project) == nil {
		client := l.connection.client.InProject(project)
		now, before = engineName(ctx, client, now), engineName(ctx, client, before)
	}
	return strings.EqualFold(strings.TrimSpace(now), strings.TrimSpace(before))
}

// engineName turns a title such as PostgreSQL into the engine's name. What the server does not know stays as it is.
func engineName(ctx context.Context, client *api.Client, spelling string) string {
	found, err := api.Decode[struct{ Name string }](client.ShowEngine(ctx, spelling, nil))
	if err != nil {
		return spelling
	}
	return found.Name
}

// planChange lets a changePlanner adjust or refuse the planned change of an existing object.
func (l *lifecycle[M, P]) planChange(ctx context.Context, req resource.ModifyPlanRequest, resp *resource.ModifyPlanResponse) {
	prior := new(M)
	resp.Diagnostics.Append(req.State.Get(ctx, prior)...)
	// The object is in the state, so its creation is over. Read deletes the pending key too, but a run without a refresh skips Read,
	// and checkCreate accepts a replacement while the key exists.
	l.pending(prior).forget()
	planner, ok := any(new(M)).(changePlanner[M])
	if !ok {
		return
	}
	if resp.Diagnostics.Append(resp.Plan.Get(ctx, planner)...); resp.Diagnostics.HasError() {
		return
	}
	if follower, ok := planner.(defaultPlanner[M]); ok {
		config := new(M)
		resp.Diagnostics.Append(req.Config.Get(ctx, config)...)
		follower.planDefaults(config, prior)
	}
	if err := planner.planChange(prior); err != nil {
		resp.Diagnostics.AddError("Cannot change "+l.title(prior), err.Error())
	}
	resp.Diagnostics.Append(resp.Plan.Set(ctx, planner)...)
}

// checkDestroy refuses in the plan, since Terraform destroys a cluster's users and schedules before it comes to the cluster.
func (l *lifecycle[M, P]) checkDestroy(ctx context.Context, req resource.ModifyPlanRequest, resp *resource.ModifyPlanResponse) {
	l.perform(ctx, "destroy", req.State, &resp.Diagnostics, func(object P, s session) error {
		if err := any(object).(dataHolder).checkDestroy(ctx, s); !api.IsNotFound(err) {
			return err
		}
		return nil
	})
}

// checkCreate refuses a name that is in use. That also stops a taint, -replace and a renamed block, which all destroy and create.
func (l *lifecycle[M, P]) checkCreate(ctx context.Context, req resource.ModifyPlanRequest, resp *resource.ModifyPlanResponse) {
	for name, value := range fields(req.Config.Raw) {
		if !value.IsKnown() && slices.Contains(addressAttributes, name) {
			return
		}
	}
	object := P(new(M))
	resp.Diagnostics.Append(req.Plan.Get(ctx, object)...)
	s, err := object.open(ctx, l.connection, &resp.Diagnostics)
	// The same run may create the project. With a pending key, an existing object is the one that an interrupted run created.
	if errors.Is(err, errNoProject) || l.pending(object).key() != "" {
		return
	}
	if err == nil {
		err = object.read(ctx, s)
	}
	if err == nil {
		err = fmt.Errorf("it exists already, and is never replaced; import it with the ID %s, "+
			"add a moved block if you renamed the resource, or untaint it", object.address())
	}
	if !api.IsNotFound(err) {
		resp.Diagnostics.AddError("Cannot create "+l.title(object), err.Error())
	}
}

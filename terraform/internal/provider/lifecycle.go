package provider

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/terraform-plugin-framework/diag"
	"github.com/hashicorp/terraform-plugin-framework/path"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-framework/tfsdk"
	"github.com/hashicorp/terraform-plugin-go/tftypes"

	"mainstay/terraform/internal/api"
)

// model is what each resource implements, on a pointer to the struct M that holds its attributes.
// The method open returns a client for the object's project, create sends key as its idempotency key,
// and read fills in the struct from the server.
type model[M any] interface {
	*M
	id() string
	name() string
	address() string
	open(ctx context.Context, c *connection, diagnostics *diag.Diagnostics) (session, error)
	create(ctx context.Context, s session, key *string) error
	read(ctx context.Context, s session) error
	update(ctx context.Context, s session, prior *M) error
	destroy(ctx context.Context, s session) error
}

// lifecycle implements Terraform's calls once for all resources.
type lifecycle[M any, P model[M]] struct {
	kind       string
	attributes attributes
	connection *connection
}

func newResource[M any, P model[M]](kind string, all attributes) func() resource.Resource {
	return func() resource.Resource { return &lifecycle[M, P]{kind: kind, attributes: all} }
}

func (l *lifecycle[M, P]) Metadata(_ context.Context, req resource.MetadataRequest, resp *resource.MetadataResponse) {
	resp.TypeName = req.ProviderTypeName + "_" + l.kind
}

func (l *lifecycle[M, P]) Schema(_ context.Context, _ resource.SchemaRequest, resp *resource.SchemaResponse) {
	resp.Schema.Attributes = map[string]schema.Attribute{}
	for name, each := range l.attributes {
		resp.Schema.Attributes[name] = each.schema()
	}
}

func (l *lifecycle[M, P]) Configure(_ context.Context, req resource.ConfigureRequest, _ *resource.ConfigureResponse) {
	l.connection, _ = req.ProviderData.(*connection)
}

type planOrState interface {
	Get(ctx context.Context, target any) diag.Diagnostics
}

// perform runs an action on the object in its project, and reports the action's error.
func (l *lifecycle[M, P]) perform(ctx context.Context, verb string, from planOrState, to *diag.Diagnostics, action func(P, session) error) {
	object := P(new(M))
	if to.Append(from.Get(ctx, object)...); to.HasError() {
		return
	}
	s, err := object.open(ctx, l.connection, to)
	if err == nil {
		err = action(object, s)
	}
	if err != nil {
		to.AddError(fmt.Sprintf("Could not %s %s", verb, l.title(object)), err.Error())
	}
}

func (l *lifecycle[M, P]) title(object P) string {
	return strings.ReplaceAll(l.kind, "_", " ") + " " + object.name()
}

// pending returns the file that holds the idempotency key of the object's unfinished creation, if there is one.
func (l *lifecycle[M, P]) pending(object P) pendingCreate {
	return pendingCreateOf(l.connection.client.Server, l.kind, object.address())
}

// Create creates the object, or continues the creation that an earlier run began. It never returns both a state and an error,
// because Terraform would then taint the resource, and destroy it in the next run.
func (l *lifecycle[M, P]) Create(ctx context.Context, req resource.CreateRequest, resp *resource.CreateResponse) {
	l.perform(ctx, "create", req.Plan, &resp.Diagnostics, func(object P, s session) error {
		planned := *object
		err := l.pending(object).run(func(key *string) error {
			// This may run twice, and the second attempt must start from the plan again.
			*object = planned
			if err := object.create(ctx, s, key); err != nil {
				return err
			}
			return object.read(ctx, s)
		})
		if err != nil {
			// If the run was interrupted after the object got its ID, the object is saved with a warning instead.
			if ctx.Err() == nil || object.id() == "" {
				return err
			}
			s.warn("The creation continues", "Mainstay is still creating %s, and it is not protected yet. Apply again.", l.title(object))
		}
		resp.Diagnostics.Append(l.saveApplied(ctx, object, req.Plan, &resp.State, resp.Private)...)
		return nil
	})
}

// Read refreshes the state, and keeps the user's spelling of unchanged values. A missing object leaves the state, but fails an import.
func (l *lifecycle[M, P]) Read(ctx context.Context, req resource.ReadRequest, resp *resource.ReadResponse) {
	l.perform(ctx, "read", req.State, &resp.Diagnostics, func(object P, s session) error {
		isImport := object.id() == ""
		err := object.read(ctx, s)
		if api.IsNotFound(err) && !isImport {
			s.warn("Mainstay no longer has "+l.title(object), "%v", err)
			resp.State.RemoveResource(ctx)
			return nil
		}
		if err != nil {
			return err
		}
		l.pending(object).forget()
		resp.Diagnostics.Append(resp.State.Set(ctx, object)...)
		known := loadSpellings(ctx, resp.Private)
		resp.State.Raw = known.restore(req.State.Raw, resp.State.Raw)
		resp.Diagnostics.Append(known.save(ctx, resp.Private)...)
		return nil
	})
}

// Update keeps the prior state if it fails. The next refresh finds the changes that were made until then.
func (l *lifecycle[M, P]) Update(ctx context.Context, req resource.UpdateRequest, resp *resource.UpdateResponse) {
	prior := new(M)
	resp.Diagnostics.Append(req.State.Get(ctx, prior)...)
	l.perform(ctx, "change", req.Plan, &resp.Diagnostics, func(object P, s session) error {
		if err := object.update(ctx, s, prior); err != nil {
			return err
		}
		if err := object.read(ctx, s); err != nil {
			return err
		}
		resp.Diagnostics.Append(l.saveApplied(ctx, object, req.Plan, &resp.State, resp.Private)...)
		return nil
	})
}

func (l *lifecycle[M, P]) Delete(ctx context.Context, req resource.DeleteRequest, resp *resource.DeleteResponse) {
	l.perform(ctx, "destroy", req.State, &resp.Diagnostics, func(object P, s session) error {
		l.pending(object).forget()
		err := object.destroy(ctx, s)
		if err != nil && api.IsNotFound(object.read(ctx, s)) {
			return nil
		}
		return err
	})
}

// saveApplied stores the plan, with its unknown values taken from the object. Terraform allows no other difference from the plan.
func (l *lifecycle[M, P]) saveApplied(
	ctx context.Context, object P, plan tfsdk.Plan, state *tfsdk.State, private privateState,
) diag.Diagnostics {
	prior := state.Raw
	diagnostics := state.Set(ctx, object)
	known := loadSpellings(ctx, private)
	known.learn(l.attributes, prior, plan.Raw, state.Raw)
	values := fields(state.Raw)
	for name, planned := range fields(plan.Raw) {
		if planned.IsKnown() {
			values[name] = planned
		} else if !values[name].IsKnown() {
			values[name] = tftypes.NewValue(planned.Type(), nil)
		}
	}
	state.Raw = tftypes.NewValue(plan.Raw.Type(), values)
	return append(diagnostics, known.save(ctx, private)...)
}

// ImportState splits an ID such as PROJECT/CLUSTER/NAME into those address attributes that the resource has. Read finds the rest.
func (l *lifecycle[M, P]) ImportState(ctx context.Context, req resource.ImportStateRequest, resp *resource.ImportStateResponse) {
	names := slices.DeleteFunc(slices.Clone(addressAttributes), func(name string) bool { return l.attributes[name].kind == nil })
	parts := strings.Split(req.ID, "/")
	if len(parts) != len(names) || slices.Contains(parts, "") {
		form := strings.ToUpper(strings.ReplaceAll(strings.Join(names, "/"), "_id", ""))
		resp.Diagnostics.AddError("Could not import "+req.ID, "The ID must have the form "+form+".")
		return
	}
	for index, name := range names {
		resp.Diagnostics.Append(resp.State.SetAttribute(ctx, path.Root(name), parts[index])...)
	}
}

package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/hashicorp/terraform-plugin-framework/diag"
	"github.com/hashicorp/terraform-plugin-framework/types"

	"mainstay/terraform/internal/api"
)

var (
	errNoProject    = errors.New("the project is not visible")
	errOtherProject = errors.New("the cluster is in another project")
)

// connection is what all resources of one provider block share.
type connection struct {
	client  *api.Client
	project string
}

// session is a client for the project of one resource, during one call of Terraform.
type session struct {
	*api.Client
	diagnostics *diag.Diagnostics
}

func newSession(client *api.Client, name string, diagnostics *diag.Diagnostics) session {
	// Terraform folds warnings that have the same summary, so the summary is the warning itself.
	warn := func(warning string) { diagnostics.AddWarning(name+": "+warning, "") }
	return session{client.WithWarnings(warn), diagnostics}
}

func (s session) warn(summary, format string, values ...any) {
	s.diagnostics.AddWarning(summary, fmt.Sprintf(format, values...))
}

// Named has the attributes of every resource.
type Named struct {
	ID   types.String `tfsdk:"id"`
	Name types.String `tfsdk:"name"`
}

func (n *Named) id() string   { return n.ID.ValueString() }
func (n *Named) name() string { return n.Name.ValueString() }

// address identifies the object on its server before the object has an ID.
func (n *Named) address() string { return n.name() }

func (n *Named) open(_ context.Context, c *connection, diagnostics *diag.Diagnostics) (session, error) {
	return newSession(c.client, n.name(), diagnostics), nil
}

// InProject has the attributes of a resource that belongs to a project.
type InProject struct {
	Named
	Project   types.String `tfsdk:"project"`
	ProjectID types.String `tfsdk:"project_id"`
}

func (p *InProject) address() string { return p.Project.ValueString() + "/" + p.name() }

// open returns a session for the resource's project, and fills in the project's name and ID. The project is the resource's own,
// or else the provider's, the token's only one, or "default". It must be visible to the token: another server, or a token of
// another project, would report every object as not found.
func (p *InProject) open(ctx context.Context, c *connection, diagnostics *diag.Diagnostics) (session, error) {
	wanted := cmp.Or(p.ProjectID.ValueString(), p.Project.ValueString(), c.project)
	me, err := api.Decode[api.Me](c.client.ShowMe(ctx, nil))
	if err != nil {
		return session{}, err
	}
	if wanted == "" && len(me.Roles) == 1 {
		wanted = me.Roles[0].Project
	}
	wanted = cmp.Or(wanted, "default")
	for _, role := range me.Roles {
		if role.ProjectId == wanted || role.Project == wanted {
			p.Project = types.StringValue(cmp.Or(p.Project.ValueString(), role.Project))
			p.ProjectID = types.StringValue(role.ProjectId)
			return newSession(c.client.InProject(role.ProjectId), p.name(), diagnostics), nil
		}
	}
	name := cmp.Or(p.Project.ValueString(), wanted)
	return session{}, fmt.Errorf("%w: %s at %s; check the server and the token", errNoProject, name, c.client.Server)
}

// InCluster has the attributes of a resource that belongs to a cluster.
type InCluster struct {
	InProject
	ClusterID types.String `tfsdk:"cluster_id"`
}

func (c *InCluster) clusterID() string { return c.ClusterID.ValueString() }
func (c *InCluster) address() string {
	return c.Project.ValueString() + "/" + c.clusterID() + "/" + c.name()
}

// open gives a new resource the project of its cluster.
func (c *InCluster) open(ctx context.Context, to *connection, diagnostics *diag.Diagnostics) (session, error) {
	if !isSet(c.ProjectID) && strings.HasPrefix(c.clusterID(), "cl_") {
		if err := c.findProject(ctx, to.client); err != nil {
			return session{}, err
		}
	}
	return c.InProject.open(ctx, to, diagnostics)
}

// findProject sets ProjectID to the cluster's project, if it finds the cluster. It asks each project of the token,
// because the API finds a cluster only in its own project.
func (c *InCluster) findProject(ctx context.Context, client *api.Client) error {
	me, err := api.Decode[api.Me](client.ShowMe(ctx, nil))
	if err != nil {
		return err
	}
	for _, role := range me.Roles {
		if _, err := client.InProject(role.ProjectId).ShowCluster(ctx, c.clusterID(), nil); api.IsNotFound(err) {
			continue
		} else if err != nil {
			return err
		}
		if named := c.Project.ValueString(); named != "" && named != role.Project && named != role.ProjectId {
			return fmt.Errorf("%w; set project = %q, or leave project out", errOtherProject, role.Project)
		}
		c.ProjectID = types.StringValue(role.ProjectId)
		break
	}
	return nil
}

// validate refuses a cluster's name in place of its ID, because the name may later be that of another cluster.
func (c *InCluster) validate() error {
	if isSet(c.ClusterID) && !strings.HasPrefix(c.clusterID(), "cl_") {
		return errors.New("cluster_id is not the ID of a cluster; use mainstay_cluster.NAME.id")
	}
	return nil
}

// readCluster returns the resource's cluster, and stores its ID in ClusterID, where an import may have put its name.
func (c *InCluster) readCluster(ctx context.Context, s session) (api.Cluster, error) {
	found, err := s.liveCluster(ctx, c.clusterID())
	if err == nil {
		c.ClusterID = types.StringValue(found.Id)
	}
	return found, err
}

// changeKinds are the operations that change what the provider reads. They record the new value first, and may still be rolled back.
var changeKinds = []string{
	"add_node", "remove_node", "resize", "configure", "set_allow_list", "set_tls", "set_log", "set_database", "set_db_user",
}

// liveCluster returns the cluster once no creation, change or deletion runs on it; an interrupted run may have left one running.
// A deleted cluster counts as not found.
func (s session) liveCluster(ctx context.Context, idOrName string) (api.Cluster, error) {
	if err := s.WaitForCluster(ctx, idOrName, changeKinds...); err != nil && !api.IsNotFound(err) {
		return api.Cluster{}, err
	}
	found, err := api.Decode[api.Cluster](s.ShowCluster(ctx, idOrName, nil))
	if found.Status == api.ClusterStatusCreating || found.Status == api.ClusterStatusDeleting {
		if err := s.WaitForCluster(ctx, found.Id); err != nil {
			return found, err
		}
		found, err = api.Decode[api.Cluster](s.ShowCluster(ctx, found.Id, nil))
	}
	if found.DeletedAt != nil {
		const format = "cluster %s was deleted; to get its data back from the recycle bin, run `mainstay cluster undelete %s` before you apply"
		return found, api.NotFound(fmt.Sprintf(format, found.Name, found.Id))
	}
	return found, err
}

func (s session) requireUnprotected(ctx context.Context, id string) error {
	found, err := s.liveCluster(ctx, id)
	if err == nil && found.Protected {
		return fmt.Errorf("cluster %s has termination protection; apply protected = false first", found.Name)
	}
	return err
}

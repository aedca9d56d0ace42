package provider

import (
	"cmp"
	"context"
	"fmt"

	"github.com/hashicorp/terraform-plugin-framework/types"

	"mainstay/terraform/internal/api"
)

var projectAttributes = attributes{
	"id":   {types.StringType, output, "ID of the project."},
	"name": {types.StringType, required | immutable, "Name of the project."},
}

type project struct {
	Named
}

// create takes over a project of the same name, such as the one that a destroy has left.
func (p *project) create(ctx context.Context, s session, key *string) error {
	err := p.read(ctx, s)
	if err == nil {
		s.warn("The project exists already", "The existing project %s is used, with the members that it has.", p.name())
	} else if api.IsNotFound(err) {
		_, err = s.CreateProject(ctx, &api.CreateProjectParams{IdempotencyKey: key}, api.CreateProject{Name: p.name()})
	}
	return err
}

func (p *project) read(ctx context.Context, s session) error {
	found, err := api.Decode[api.Project](s.ShowProject(ctx, cmp.Or(p.id(), p.name()), nil))
	// Projects are never deleted.
	if api.IsNotFound(err) && p.id() != "" {
		return fmt.Errorf("%w; check the server and the token", errNoProject)
	}
	if err != nil {
		return err
	}
	p.Named = Named{types.StringValue(found.Id), types.StringValue(found.Name)}
	return nil
}

func (p *project) update(context.Context, session, *project) error {
	return nil
}

func (p *project) destroy(_ context.Context, s session) error {
	s.warn("The project is kept", "Project %s holds the recycle bin and the key of its backups. It only leaves the state.", p.name())
	return nil
}

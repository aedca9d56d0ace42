package provider

import (
	"cmp"
	"context"

	"github.com/hashicorp/terraform-plugin-framework/types"

	"mainstay/terraform/internal/api"
)

var notifierAttributes = inProject(attributes{
	"name":     {types.StringType, required | replaces, "Name of the notification channel."},
	"kind":     {types.StringType, required | replaces, "One of email, webhook, slack, discord, teams and ntfy."},
	"events":   {stringSet, defaulted | normalized, "Events to send, such as backup_failed, problems or all."},
	"enabled":  {types.BoolType, defaulted, "Whether notifications are sent."},
	"url":      {types.StringType, sensitive, "URL that notifications are posted to."},
	"secret":   {types.StringType, sensitive | removalReplaces, "Signing secret of a webhook, or access token of ntfy."},
	"ca":       {types.StringType, replaces, "Further CA certificates to trust, in PEM format."},
	"smtp":     {types.StringType, replaces, "Mail server, such as smtps://mail.example.com."},
	"from":     {types.StringType, replaces, "Sender of the mails."},
	"to":       {stringSet, replaces, "Recipients of the mails."},
	"username": {types.StringType, replaces, "User name for the mail server."},
	"password": {types.StringType, sensitive, "Password for the mail server."},
	"target":   {types.StringType, output, "Where notifications are sent, without secrets."},
})

type notifier struct {
	InProject
	Kind     types.String `tfsdk:"kind"`
	Events   types.Set    `tfsdk:"events"`
	Enabled  types.Bool   `tfsdk:"enabled"`
	URL      types.String `tfsdk:"url"`
	Secret   types.String `tfsdk:"secret"`
	CA       types.String `tfsdk:"ca"`
	SMTP     types.String `tfsdk:"smtp"`
	From     types.String `tfsdk:"from"`
	To       types.Set    `tfsdk:"to"`
	Username types.String `tfsdk:"username"`
	Password types.String `tfsdk:"password"`
	Target   types.String `tfsdk:"target"`
}

func (n *notifier) creation() api.AddNotifier {
	return api.AddNotifier{
		Name:     n.name(),
		Kind:     api.AddNotifierKind(n.Kind.ValueString()),
		Events:   toStrings[api.AddNotifierEvents](n.Events),
		Url:      toString(n.URL),
		Secret:   toString(n.Secret),
		Ca:       toString(n.CA),
		Smtp:     toString(n.SMTP),
		From:     toString(n.From),
		To:       toStrings[string](n.To),
		Username: toString(n.Username),
		Password: toString(n.Password),
	}
}

// create sets enabled with a second request, because the creation does not take it.
func (n *notifier) create(ctx context.Context, s session, key *string) error {
	_, err := s.AddNotifier(ctx, &api.AddNotifierParams{IdempotencyKey: key}, n.creation())
	if err == nil && isSet(n.Enabled) {
		_, err = s.SetNotifier(ctx, n.name(), nil, api.PatchNotifier{Enabled: toBool(n.Enabled)})
	}
	return err
}

func (n *notifier) read(ctx context.Context, s session) error {
	found, err := api.Decode[api.Notifier](s.ShowNotifier(ctx, cmp.Or(n.id(), n.name()), nil))
	if err != nil {
		return err
	}
	// The API does not return the URL, but a new target shows that somebody has changed its host.
	// With a null URL in the state, the next apply sends the configured one again.
	if isSet(n.Target) && n.Target.ValueString() != found.Target {
		n.URL = types.StringNull()
	}
	n.Named = Named{types.StringValue(found.Id), types.StringValue(found.Name)}
	n.Kind = types.StringValue(string(found.Kind))
	n.Events = fromStrings(found.Events)
	n.Enabled = types.BoolValue(found.Enabled)
	n.Target = types.StringValue(found.Target)
	return nil
}

func (n *notifier) planChange(prior *notifier) error {
	if !n.URL.Equal(prior.URL) {
		n.Target = types.StringUnknown()
	}
	return nil
}

func (n *notifier) change(prior *notifier) api.PatchNotifier {
	body := api.PatchNotifier{
		Enabled:  toBool(changed(n.Enabled, prior.Enabled)),
		Events:   toStrings[api.PatchNotifierEvents](changed(n.Events, prior.Events)),
		Password: toString(changed(n.Password, prior.Password)),
	}
	// The secret is sent only with its URL, so that it never goes to a URL that somebody else has set.
	if !n.URL.Equal(prior.URL) || !n.Secret.Equal(prior.Secret) {
		body.Url = toString(n.URL)
		body.Secret = toString(n.Secret)
	}
	return body
}

func (n *notifier) update(ctx context.Context, s session, prior *notifier) error {
	_, err := s.SetNotifier(ctx, n.id(), nil, n.change(prior))
	return err
}

func (n *notifier) destroy(ctx context.Context, s session) error {
	_, err := s.RemoveNotifier(ctx, n.id(), nil)
	return err
}

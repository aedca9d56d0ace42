package provider

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/terraform-plugin-framework/types"
)

// These checks need no server, so they also cover resources whose cluster or other arguments are not known yet.

func oneOf(name string, value types.String, choices ...string) error {
	if isSet(value) && !slices.Contains(choices, value.ValueString()) {
		return fmt.Errorf("%s cannot be %s; use one of %s", name, value, strings.Join(choices, ", "))
	}
	return nil
}

func (n *notifier) validate() error {
	return oneOf("kind", n.Kind, "email", "webhook", "slack", "discord", "teams", "ntfy")
}

func (t *storage) validate() error {
	return errors.Join(
		oneOf("kind", t.Kind, "local", "s3", "sftp", "borg", "snapshot"),
		oneOf("path_style", t.PathStyle, "auto", "on", "off"),
		validateBudget(t.ReadBudget),
	)
}

func (u *databaseUser) validate() error {
	return errors.Join(u.InCluster.validate(), oneOf("access", u.Access, "read-only", "consume", "read-write", "owner", "replication"))
}

// validate refuses only numbers that no clock shows. The server decides which spellings it accepts.
func (c *schedule) validate() error {
	for _, time := range orZero(toStrings[string](c.Times)) {
		var hour, minute int
		if _, err := fmt.Sscanf(time, "%d:%d", &hour, &minute); err == nil && (minute > 59 || hour*60+minute > 24*60) {
			return fmt.Errorf("times has %q, which is not a time of day; use 00:00 to 23:59", time)
		}
	}
	return c.InCluster.validate()
}

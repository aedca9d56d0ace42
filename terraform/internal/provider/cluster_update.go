package provider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"

	"github.com/hashicorp/terraform-plugin-framework/types"

	"mainstay/terraform/internal/api"
)

// planChange refuses the changes that the provider cannot make, and marks the URLs as unknown if the change may alter them.
func (c *cluster) planChange(prior *cluster) error {
	running := prior.RunningVersion.ValueString()
	version := changed(c.Version, prior.Version)
	if isSet(version) && !describes(version.ValueString(), prior.Version.ValueString(), running) {
		return fmt.Errorf("it runs version %s, and the provider does not upgrade or add extensions; "+
			"run `mainstay cluster upgrade %s` first and change version afterwards, or leave version out", running, prior.name())
	}
	if replicas := c.Replicas.ValueInt32(); replicas < 0 || replicas > maxReplicas {
		return fmt.Errorf("replicas must be 0 to %d", maxReplicas)
	}
	if isSet(changed(c.Replicas, prior.Replicas)) && prior.Shards.ValueInt32() > 0 {
		return errors.New("the provider does not change the replicas of shards; use `mainstay node add` or `mainstay node remove` first")
	}
	if !c.RequireTLS.Equal(prior.RequireTLS) {
		c.URL = types.StringUnknown()
	}
	if c.URL.IsUnknown() || !c.Replicas.Equal(prior.Replicas) {
		c.ReadOnlyURL = types.StringUnknown()
	}
	return nil
}

// planDefaults marks pitr_storages as unknown if the configuration leaves it out and the server will choose it:
// when point-in-time recovery is turned on, or when the cluster's storages change while it is on.
func (c *cluster) planDefaults(config, prior *cluster) {
	mayBeOn := c.PITRDays.IsUnknown() || c.pitr().On
	if config.PITRStorages.IsNull() && mayBeOn && (!prior.pitr().On || !c.Storages.Equal(prior.Storages)) {
		c.PITRStorages = types.SetUnknown(types.StringType)
	}
}

// describes reports whether a version such as 18+postgis fits the running one, and names the same extensions as before.
func describes(version, before, running string) bool {
	number, extensions, _ := strings.Cut(version, "+")
	_, extensionsBefore, _ := strings.Cut(before, "+")
	return extensions == extensionsBefore && strings.HasPrefix(running+".", number+".")
}

// update changes the settings before the size, so that one restart serves both. The window is last, as its work may start at once.
func (c *cluster) update(ctx context.Context, s session, prior *cluster) error {
	for _, step := range []func(context.Context, session, *cluster) error{
		c.updateFlags, c.updateAllowList, c.updateTLS, c.updateSettings, c.updatePlan, c.updateReplicas,
		c.updateStorages, c.updatePITR, c.updateWindow,
	} {
		if err := step(ctx, s, prior); err != nil {
			return err
		}
	}
	return nil
}

func (c *cluster) updateFlags(ctx context.Context, s session, prior *cluster) error {
	body := api.PatchCluster{
		Protected:    toBool(changed(c.Protected, prior.Protected)),
		AutoFailover: toBool(changed(c.AutoFailover, prior.AutoFailover)),
	}
	if body.Protected == nil && body.AutoFailover == nil {
		return nil
	}
	_, err := s.PatchCluster(ctx, c.id(), nil, body)
	return err
}

// allowList returns the planned entries, with the notes of the existing ones. The server writes a single address with /32 or /128.
func (c *cluster) allowList(existing []api.AllowEntry) []api.AllowListEntry {
	notes := map[string]*string{}
	for _, entry := range existing {
		notes[entry.Cidr] = entry.Note
	}
	entries := []api.AllowListEntry{}
	for _, network := range orZero(toStrings[string](c.AllowList)) {
		entries = append(entries, api.AllowListEntry{Cidr: network, Note: cmp.Or(notes[network], notes[network+"/32"], notes[network+"/128"])})
	}
	return entries
}

func (c *cluster) updateAllowList(ctx context.Context, s session, prior *cluster) error {
	if c.AllowList.Equal(prior.AllowList) {
		return nil
	}
	found, err := s.liveCluster(ctx, c.id())
	if err != nil {
		return err
	}
	body := api.SetAllowList{AllowList: c.allowList(found.AllowList)}
	return s.Run(ctx, func() (*http.Response, error) { return s.SetAllowList(ctx, c.id(), nil, body) })
}

func (c *cluster) updateTLS(ctx context.Context, s session, prior *cluster) error {
	if c.RequireTLS.Equal(prior.RequireTLS) {
		return nil
	}
	body := api.SetTls{RequireTls: c.RequireTLS.ValueBool()}
	return s.Run(ctx, func() (*http.Response, error) { return s.SetTls(ctx, c.id(), nil, body) })
}

func (c *cluster) settings() map[string]string {
	values := map[string]string{}
	for name, value := range c.Settings.Elements() {
		if isSet(value) {
			values[name] = value.(types.String).ValueString()
		}
	}
	return values
}

// settingsChange returns all planned settings, and nil for each one that was removed, which resets it.
func (c *cluster) settingsChange(prior *cluster) api.PatchSettings {
	changes := map[string]*string{}
	for name := range prior.settings() {
		changes[name] = nil
	}
	for name, value := range c.settings() {
		changes[name] = &value
	}
	return api.PatchSettings{Settings: &changes}
}

func (c *cluster) updateSettings(ctx context.Context, s session, prior *cluster) error {
	if maps.Equal(c.settings(), prior.settings()) {
		return nil
	}
	return s.Run(ctx, func() (*http.Response, error) {
		return s.PatchSettings(ctx, c.id(), nil, c.settingsChange(prior))
	})
}

func (c *cluster) updatePlan(ctx context.Context, s session, prior *cluster) error {
	if c.Plan.Equal(prior.Plan) {
		return nil
	}
	return s.Run(ctx, func() (*http.Response, error) {
		params := &api.ResizeClusterParams{AllowDataLoss: toSwitch(c.AllowDataLoss)}
		return s.ResizeCluster(ctx, c.id(), params, api.NodeSize{Plan: toString(c.Plan)})
	})
}

func (c *cluster) updateStorages(ctx context.Context, s session, prior *cluster) error {
	storages := toStrings[string](changed(c.Storages, prior.Storages))
	if storages == nil {
		return nil
	}
	_, err := s.PatchCluster(ctx, c.id(), nil, api.PatchCluster{Storages: storages})
	return err
}

// pitr returns the request body for point-in-time recovery. It is off if pitr_days is 0, null or unknown.
func (c *cluster) pitr() api.SetPointInTime {
	if c.PITRDays.ValueInt64() == 0 {
		return api.SetPointInTime{}
	}
	return api.SetPointInTime{On: true, KeepDays: toInt64(c.PITRDays), Storages: toStrings[string](c.PITRStorages)}
}

// updatePITR sends the settings of point-in-time recovery if they have changed. It also sends pitr_storages again after a change of
// the cluster's storages, because the server may have moved the WAL archive to those.
func (c *cluster) updatePITR(ctx context.Context, s session, prior *cluster) error {
	mayDiffer := !c.PITRStorages.Equal(prior.PITRStorages) || !c.Storages.Equal(prior.Storages)
	if c.PITRDays.Equal(prior.PITRDays) && (c.pitr().Storages == nil || !mayDiffer) {
		return nil
	}
	return s.Run(ctx, func() (*http.Response, error) { return s.SetPointInTime(ctx, c.id(), nil, c.pitr()) })
}

func (c *cluster) windowChange(prior *cluster) api.SetMaintenanceWindow {
	return api.SetMaintenanceWindow{
		Window:        toString(changed(c.Window, prior.Window)),
		TimeZone:      toString(changed(c.TimeZone, prior.TimeZone)),
		AutoUpgrade:   toBool(changed(c.AutoUpgrade, prior.AutoUpgrade)),
		WeeklyRestart: toBool(changed(c.WeeklyRestart, prior.WeeklyRestart)),
	}
}

func (c *cluster) updateWindow(ctx context.Context, s session, prior *cluster) error {
	body := c.windowChange(prior)
	if body == (api.SetMaintenanceWindow{}) {
		return nil
	}
	_, err := s.SetMaintenanceWindow(ctx, c.id(), nil, body)
	return err
}

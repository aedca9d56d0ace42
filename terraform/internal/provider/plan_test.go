package provider

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/hashicorp/terraform-plugin-framework/diag"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-framework/tfsdk"
	"github.com/hashicorp/terraform-plugin-framework/types"
	"github.com/hashicorp/terraform-plugin-go/tftypes"

	"mainstay/terraform/internal/api"
)

type arguments map[string]any

// refusingServer has the cluster cl_1 in the project store, and gives every dry run the same refusal.
func refusingServer(t *testing.T, status int, code string) *connection {
	t.Setenv("TF_DATA_DIR", t.TempDir())
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		refuse := func(status int, code string) {
			w.WriteHeader(status)
			fmt.Fprintf(w, `{"type": "about:blank#%s", "code": %q, "status": %d, "field": "plan"}`, code, code, status)
		}
		switch path := strings.ToLower(r.URL.Path); {
		case r.URL.Query().Get("dry_run") == "true" || strings.HasSuffix(path, "/preview"):
			refuse(status, code)
		case r.Method != http.MethodGet:
			t.Errorf("the plan sent %s %s", r.Method, r.URL)
		case strings.HasSuffix(path, "/me"):
			fmt.Fprint(w, `{"roles": [{"project": "default", "project_id": "p1"}, {"project": "store", "project_id": "p2"}]}`)
		case strings.Contains(path, "/engines/postgres"):
			fmt.Fprint(w, `{"name": "postgres"}`)
		case strings.HasSuffix(path, "/cl_1") && r.URL.Query().Get("project") == "p2":
			fmt.Fprint(w, `{"id": "cl_1"}`)
		case strings.HasSuffix(path, "/cl_1/databases"):
			fmt.Fprint(w, `{"items": []}`)
		default:
			refuse(http.StatusNotFound, "not_found")
		}
	}))
	t.Cleanup(server.Close)
	client, _ := api.Connect(server.URL, "token", "")
	return &connection{client: client}
}

func stateOf(t *testing.T, all attributes, values arguments) tfsdk.State {
	var described resource.SchemaResponse
	(&lifecycle[project, *project]{attributes: all}).Schema(t.Context(), resource.SchemaRequest{}, &described)
	encoded, _ := json.Marshal(values)
	raw, err := tftypes.ValueFromJSONWithOpts(encoded, described.Schema.Type().TerraformType(t.Context()), tftypes.ValueFromJSONOpts{})
	if err != nil {
		t.Fatal(err)
	}
	return tfsdk.State{Schema: described.Schema, Raw: raw}
}

func planOf[M any, P model[M]](t *testing.T, c *connection, all attributes, prior, changes arguments) resource.ModifyPlanResponse {
	values := arguments{"name": "shop"}
	maps.Copy(values, prior)
	maps.Copy(values, changes)
	wanted := stateOf(t, all, values)
	req := resource.ModifyPlanRequest{State: stateOf(t, all, prior), Config: tfsdk.Config(wanted), Plan: tfsdk.Plan(wanted)}
	resp := resource.ModifyPlanResponse{Plan: req.Plan}
	(&lifecycle[M, P]{attributes: all, connection: c}).ModifyPlan(t.Context(), req, &resp)
	return resp
}

var shop = arguments{"id": "cl_1", "name": "shop", "engine": "postgres", "plan": "small"}

func TestOnlyAnInvalidValueFailsAPlan(t *testing.T) {
	for code, status := range map[string]int{"invalid": 422, "machine_too_small": 422, "operation_in_progress": 409, "not_found": 404} {
		c := refusingServer(t, status, code)
		part := arguments{"id": "1", "name": "shop", "cluster_id": "cl_1"}
		for name, planned := range map[string]resource.ModifyPlanResponse{
			"new project":  planOf[cluster](t, c, clusterAttributes, nil, arguments{"project": "later"}),
			"plan":         planOf[cluster](t, c, clusterAttributes, shop, arguments{"plan": "smal"}),
			"settings":     planOf[cluster](t, c, clusterAttributes, shop, arguments{"settings": arguments{"workmem": "1MB"}}),
			"allow list":   planOf[cluster](t, c, clusterAttributes, shop, arguments{"allow_list": []string{"10.0.0.1/8"}}),
			"window":       planOf[cluster](t, c, clusterAttributes, shop, arguments{"maintenance_window": "sun 03:00"}),
			"PITR":         planOf[cluster](t, c, clusterAttributes, shop, arguments{"pitr_days": -1}),
			"new database": planOf[database](t, c, databaseAttributes, nil, arguments{"cluster_id": "cl_1"}),
			"new user":     planOf[databaseUser](t, c, databaseUserAttributes, nil, arguments{"cluster_id": "cl_1"}),
			"user":         planOf[databaseUser](t, c, databaseUserAttributes, part, arguments{"connection_limit": -1}),
			"schedule":     planOf[schedule](t, c, scheduleAttributes, part, arguments{"time_zone": "Berlin"}),
			"new notifier": planOf[notifier](t, c, notifierAttributes, nil, nil),
			"notifier":     planOf[notifier](t, c, notifierAttributes, arguments{"id": "1", "name": "shop"}, arguments{"url": "x"}),
		} {
			if planned.Diagnostics.HasError() != (code == "invalid") {
				t.Errorf("%s, %s: %v", code, name, planned.Diagnostics)
			}
		}
	}
}

func TestSomeValuesAreCheckedWithoutAServer(t *testing.T) {
	for kind, isValid := range map[types.String]bool{types.StringValue("Slack"): false, types.StringValue("slack"): true, types.StringUnknown(): true} {
		if err := (&notifier{Kind: kind}).validate(); (err == nil) != isValid {
			t.Error(kind, err)
		}
	}
	for time, isValid := range map[string]bool{"25:30": false, "03:60": false, "08:09": true, "3pm": true, "4": true} {
		if err := (&schedule{Times: fromStrings([]string{time})}).validate(); (err == nil) != isValid {
			t.Error(time, err)
		}
	}
}

func TestValuesThatWouldNeverSettleAreRefused(t *testing.T) {
	off := types.StringValue("Off")
	for name, refused := range map[string]cluster{
		"upgrades":    {Window: off, AutoUpgrade: types.BoolValue(true)},
		"restarts":    {Window: off, WeeklyRestart: types.BoolValue(true)},
		"time zone":   {Window: off, TimeZone: types.StringValue("UTC")},
		"empty list":  {Storages: fromStrings([]string{})},
		"no storages": {PITRDays: types.Int64Value(7), PITRStorages: fromStrings([]string{})},
	} {
		if refused.validate() == nil {
			t.Error(name)
		}
	}
	allOff := cluster{Window: off, AutoUpgrade: types.BoolValue(false), PITRDays: types.Int64Value(0), PITRStorages: fromStrings([]string{})}
	if err := allOff.validate(); err != nil {
		t.Error(err)
	}
}

func TestTLSThatIsNotEnforcedIsAWarning(t *testing.T) {
	for answer, warnings := range map[string]int{`{"enforced": true}`: 0, `{"warnings": ["host b is away"]}`: 1, "<h1>": 1} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, answer) }))
		t.Cleanup(server.Close)
		client, _ := api.Connect(server.URL, "token", "")
		var diagnostics diag.Diagnostics
		(&cluster{RequireTLS: types.BoolValue(true)}).checkTLS(t.Context(), newSession(client, "shop", &diagnostics))
		if diagnostics.WarningsCount() != warnings {
			t.Error(answer, diagnostics)
		}
	}
}

func TestAnotherSpellingIsNoChange(t *testing.T) {
	c := refusingServer(t, 422, "invalid")
	planned := planOf[cluster](t, c, clusterAttributes, shop, arguments{"plan": "Small", "engine": "PostgreSQL"})
	if planned.Diagnostics.HasError() || !planned.Plan.Raw.Equal(stateOf(t, clusterAttributes, shop).Raw) {
		t.Error(planned.Diagnostics, planned.Plan.Raw)
	}
	if !planOf[cluster](t, c, clusterAttributes, shop, arguments{"engine": "valkey"}).Diagnostics.HasError() {
		t.Error("another engine was accepted")
	}
}

func TestDriftKeepsTheOtherSpellings(t *testing.T) {
	all := attributes{"settings": clusterAttributes["settings"], "days": scheduleAttributes["days"]}
	state := func(jit, memory, days string) tftypes.Value {
		return stateOf(t, all, arguments{"settings": arguments{"jit": jit, "work_mem": memory}, "days": strings.Fields(days)}).Raw
	}
	known, saved := spellings{}, state("true", "16384kB", "weekdays")
	known.learn(all, stateOf(t, all, nil).Raw, saved, state("on", "16MB", "fri mon thu tue wed"))
	for _, memory := range []string{"8MB", "8MB", "16MB"} {
		saved = known.restore(saved, state("on", memory, "fri mon thu tue wed"))
		if !saved.Equal(state("true", memory, "weekdays")) {
			t.Fatal(saved)
		}
	}
}

func TestAClusterIDNamesItsProject(t *testing.T) {
	c := refusingServer(t, 409, "operation_in_progress")
	part := InCluster{ClusterID: types.StringValue("cl_1")}
	if _, err := part.open(t.Context(), c, nil); err != nil || part.Project.ValueString() != "store" {
		t.Error(part, err)
	}
	if !planOf[schedule](t, c, scheduleAttributes, nil, arguments{"cluster_id": "cl_1", "project": "default"}).Diagnostics.HasError() {
		t.Error("the wrong project was accepted")
	}
}

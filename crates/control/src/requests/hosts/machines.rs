//! Machines at providers: order, list and destroy them.

use crate::{
    App, app,
    ops::{
        hosts::{
            add_host,
            destroy_machine::{self, DestroyMachine},
            machine::{check_labels, check_limit},
        },
        submit::{subject_of, submission},
    },
    plan::{
        self,
        hosts::{destruction::obstacle, spread},
    },
    requests::{
        call::{Call, Plan, Preview, Reply},
        hosts::{join, provider_accounts},
        text_fields::optional_text,
    },
    services::{
        clusters::topology::nodes_on,
        hosts::{self, duties::storage_duties_at, firewalls, providers},
    },
};
use futures::future::join_all;
use mainstay_api_types as dto;
use mainstay_drivers::provider::{FoundMachine, SpreadStrategy};
use mainstay_model::{
    Action, ActionKind, Error, ErrorCode, ErrorKind, HostId, MachineId, Message, NodeId,
    OperationId, Result,
    error::sanitize,
    fleet::{self, Host},
    provider::{Machine, MachinePlan, MachineStatus, Price, ProviderAccount},
    text::pluralize,
};
use mainstay_operations::{LockMode, Operation, OperationFilter};

/// Prices that differ by less than half a cent count as equal.
const PRICE_TOLERANCE: f64 = 0.005;

pub struct PlannedRental {
    pub hosts: Vec<add_host::State>,
    pub plan: MachinePlan,
    /// What is rented, and its price.
    pub sentence: String,
    pub warnings: Vec<String>,
}

/// Which machines should be on different physical servers.
pub enum SpreadRule {
    /// Each run of so many new machines: the nodes of a new cluster, or of each of its shards.
    InRowsOf(usize),
    /// The new ones, and those of these hosts.
    FromHosts(Vec<HostId>),
    /// All machines, as any of them may get nodes of the same cluster.
    FromAll,
}

/// Returns the order if the caller is an administrator. Every route that rents machines uses this
/// check, as they cost money.
pub fn order(call: &Call, order: dto::MachineOrder) -> Result<dto::MachineOrder> {
    if !call.actor.administrator {
        let why = "only an administrator can rent machines; use existing hosts, or ask one";
        return Err(Error::forbidden(why));
    }
    Ok(order)
}

/// Checks everything that can be known before paying. Without a name, the machines get generated
/// names.
pub async fn plan(
    app: &App,
    order: &dto::MachineOrder,
    machines: usize,
    name: Option<&str>,
    spread_rule: &SpreadRule,
) -> Result<PlannedRental> {
    let account = providers::resolve(app, &order.provider).await?;
    check_limit(&account, &providers::machines(app).await?, machines)?;
    hosts::all(app).await?.iter().try_for_each(require_public_address)?;
    let provider = providers::open(app, &account.id).await?;
    let (region, plans) = provider_accounts::plans(app, &account.id, &order.region).await?;
    let plan = choose_plan(plans, order).map_err(|e| {
        e.with_hint(format!("see `mainstay provider plans {} --region {region}`", account.name))
    })?;
    // The image is not needed yet, but the request must fail now if there is none.
    provider.image(&region, &plan.architecture).await?;
    let names = match name {
        Some(name) => vec![join::validate_unused_name(app, name).await?],
        None => plan::hosts::machines::unused_names(
            &account.name,
            &region,
            &join::taken_names(app).await?,
            machines,
        ),
    };
    let sentence = format!(
        "{} of the plan {} will be rented from {} in {region}, for {}",
        pluralize(machines, "machine"),
        plan.name,
        account.name,
        Price::format_total(plan.price.as_ref(), machines)
    );
    let new_host = |name| host_to_add(app, order, new_machine(app, &account, name, &region, &plan));
    let hosts: Vec<_> = names.into_iter().map(new_host).collect();
    let warnings = provider.check_order(&firewalls::rules(app).await?, machines).await?;
    let spread = provider.spread_strategy(&region, &plan.name).await?;
    let mut rental = PlannedRental { hosts, plan, sentence, warnings };
    let mut existing = providers::machines(app).await?;
    existing.retain(|machine| machine.provider == account.id && machine.region == region);
    let are_apart = spread_machines(&spread, &mut rental.hosts, &existing, spread_rule);
    match are_apart {
        Some(true) => {
            rental.sentence = format!("{}; {}", rental.sentence, spread::separation_note(&spread))
        }
        Some(false) => rental.warnings.push(spread::warning(&spread, &account.name, &region)),
        None => {}
    }
    Ok(rental)
}

fn new_machine(
    app: &App,
    account: &ProviderAccount,
    name: String,
    region: &str,
    plan: &MachinePlan,
) -> Machine {
    Machine {
        id: MachineId::new(),
        provider: account.id.clone(),
        name,
        region: region.into(),
        plan: plan.clone(),
        host: HostId::new(),
        requested_at: None,
        remote_id: None,
        address: None,
        placement: None,
        actions: vec![],
        has_failed_to_start: false,
        is_set_up: false,
        created_at: app.now(),
    }
}

fn host_to_add(app: &App, order: &dto::MachineOrder, machine: Machine) -> add_host::State {
    add_host::State {
        host: machine.host.clone(),
        name: machine.name.clone(),
        region: fleet::parse_name("region", &machine.region).ok(),
        installs_etcd: join::installs_etcd(app, order.no_etcd),
        machine: Some(machine),
        ..Default::default()
    }
}

/// Gives the new machines their placement groups or zones. Returns whether all machines that should
/// be on different servers are sure to be, or `None` if there is only one machine.
fn spread_machines(
    strategy: &SpreadStrategy,
    hosts: &mut [add_host::State],
    existing: &[Machine],
    spread_rule: &SpreadRule,
) -> Option<bool> {
    let is_peer = |machine: &&Machine| match spread_rule {
        SpreadRule::InRowsOf(_) => false,
        SpreadRule::FromHosts(hosts) => hosts.contains(&machine.host),
        SpreadRule::FromAll => true,
    };
    let peers: Vec<_> =
        existing.iter().filter(is_peer).map(|machine| machine.placement.clone()).collect();
    let taken: Vec<_> = existing.iter().map(|machine| machine.placement.clone()).collect();
    let machines: Vec<&mut Machine> =
        hosts.iter_mut().filter_map(|host| host.machine.as_mut()).collect();
    let new: Vec<_> = machines.iter().map(|machine| machine.id.clone()).collect();
    let copies = if let SpreadRule::InRowsOf(copies) = spread_rule { *copies } else { new.len() };
    let order =
        spread::SpreadRequest { new: &new, copies: copies.max(1), peers: &peers, taken: &taken };
    let placements = spread::place(strategy, &order);
    for (machine, placement) in machines.into_iter().zip(&placements) {
        machine.placement.clone_from(placement);
    }
    spread::are_apart(strategy, &order, &placements)
}

/// Fails unless the host has a public IPv4 address, at which rented machines can reach it.
fn require_public_address(host: &Host) -> Result<()> {
    let remedy = match host.member {
        _ if host.address.is_some_and(|address| address.is_ipv4() && fleet::is_public(address)) => {
            return Ok(());
        }
        None => "start Mainstay once with `mainstay up --host-address IP`",
        Some(_) => "let it join again with --address IP, or remove it",
    };
    let why = format!(
        "a provider's machines must reach host {}, but it has no public IPv4 address; {remedy}",
        host.name
    );
    Err(Error::conflict(ErrorCode::NoHostAddress, why))
}

/// Finds the ordered plan. Fails if it is unavailable, or if its price is not the one that the user
/// saw.
fn choose_plan(plans: Vec<MachinePlan>, order: &dto::MachineOrder) -> Result<MachinePlan> {
    let missing = || {
        Error::invalid(
            "plan",
            format!("there is no plan \"{}\" in this region", sanitize(&order.plan)),
        )
    };
    let plan = plans
        .into_iter()
        .find(|plan| plan.name.eq_ignore_ascii_case(order.plan.trim()))
        .ok_or_else(missing)?;
    if let Some(why) = &plan.unavailable {
        return Err(Error::conflict(
            ErrorCode::SoldOut,
            format!("the plan {} cannot be chosen: {why}", plan.name),
        ));
    }
    if order.price_per_month.is_some_and(|seen| {
        plan.price.as_ref().is_none_or(|price| (price.per_month - seen).abs() >= PRICE_TOLERANCE)
    }) {
        let why = format!(
            "the price has changed; the plan {} now costs {}",
            plan.name,
            Price::format_total(plan.price.as_ref(), 1)
        );
        return Err(Error::new(ErrorKind::Stale, ErrorCode::PriceChanged, why));
    }
    Ok(plan)
}

/// Lists the machines by comparing Mainstay's rows with what the providers list now. The answer
/// warns of the providers that could not be asked.
pub async fn list_machines(call: Call) -> Result<Reply> {
    let app = &*call.app;
    let accounts = match call.query.get("provider") {
        Some(id) => vec![provider_accounts::find(&call, id).await?],
        None => providers::all(app).await?,
    };
    let ask = |id| async move { providers::open(app, id).await?.list_machines(None).await };
    let answers = join_all(accounts.iter().map(|account| ask(&account.id))).await;
    let rows = providers::machines(app).await?;
    let hosts = hosts::all(app).await?;
    let mut views = vec![];
    let is_adding = active_host_addition(app).await?.is_some();
    for (account, answer) in accounts.iter().zip(&answers) {
        let listed = answer.as_deref().unwrap_or_default();
        for row in rows.iter().filter(|row| row.provider == account.id) {
            let found =
                listed.iter().find(|found| row.matches(found.machine.as_ref(), &found.remote_id));
            let host = hosts.iter().find(|host| host.id == row.host);
            let has_nodes = match host {
                Some(host) => Some(!nodes_on(app, host).await?.is_empty()),
                None => None,
            };
            let (status, reason) = match answer {
                Err(e) => (MachineStatus::Unknown, Some(e.into())),
                Ok(_) => machine_status(row, found, has_nodes, is_adding),
            };
            let (status_reason, status_reason_actions, status_reason_times) = optional_text(reason);
            let address = found.map_or(row.address, |found| found.address);
            views.push(dto::Machine {
                id: row.id.to_string(),
                name: row.name.clone(),
                provider: account.name.clone(),
                region: row.region.clone(),
                plan: row.plan.name.clone(),
                price: row.plan.price.clone(),
                status: status.into(),
                status_reason,
                status_reason_actions,
                status_reason_times,
                remote_id: row.remote_id.clone(),
                address: address.map(|address| address.to_string()),
                host: host.map(|host| host.name.clone()),
            });
        }
        for found in listed {
            if !rows.iter().any(|row| row.matches(found.machine.as_ref(), &found.remote_id)) {
                views.push(foreign_machine(account, found.clone()));
            }
        }
    }
    let failures = answers.iter().filter_map(|answer| answer.as_ref().err());
    let warnings = failures.map(|e| format!("the list may be incomplete: {e}"));
    Ok(Reply::data(call.query.page(views, |machine| &machine.id)?)?.warn(warnings))
}

/// Shows a machine that the provider lists, and of which Mainstay has no row.
fn foreign_machine(account: &ProviderAccount, found: FoundMachine) -> dto::Machine {
    let reason = "Mainstay has no record of it, and never destroys it; delete it at the provider if it is not needed";
    dto::Machine {
        id: found.remote_id.clone(),
        name: found.name,
        provider: account.name.clone(),
        region: found.region,
        plan: found.plan,
        price: None,
        status: MachineStatus::Foreign.into(),
        status_reason: Some(reason.into()),
        status_reason_actions: vec![],
        status_reason_times: vec![],
        remote_id: Some(found.remote_id),
        address: found.address.map(|address| address.to_string()),
        host: None,
    }
}

/// Returns an active operation that adds a host.
async fn active_host_addition(app: &App) -> Result<Option<OperationId>> {
    let active = app
        .runner
        .list(OperationFilter { active_only: true, ..OperationFilter::default() }, None, 500)
        .await?
        .items;
    Ok(active
        .into_iter()
        .find(|operation| operation.kind == add_host::AddHost::KIND)
        .map(|operation| operation.id))
}

/// Returns the status and its reason. `found` is the machine as its provider lists it. `has_nodes`
/// is `None` if the machine is no host. `is_adding` says whether an operation is adding any host.
fn machine_status(
    row: &Machine,
    found: Option<&FoundMachine>,
    has_nodes: Option<bool>,
    is_adding: bool,
) -> (MachineStatus, Option<Message>) {
    let name = &row.name;
    let remedy = match has_nodes {
        Some(_) => ActionKind::RemoveHostAndMachine.target(name),
        None => ActionKind::DestroyMachine.target(name),
    };
    let advise = |text: &str, action: &Action| {
        Some(Message::new(format!("{text} {action}"), [action.clone()]))
    };
    let unused = advise(&format!("it costs {}; to end that, run", row.format_cost()), &remedy);
    match (found, has_nodes) {
        _ if is_adding && !row.is_set_up => (MachineStatus::Creating, None),
        (None, _) => (
            MachineStatus::Missing,
            advise("it was deleted or lost its labels; to remove its record, run", &remedy),
        ),
        (Some(found), Some(has_nodes)) if found.address != row.address => (
            if has_nodes { MachineStatus::InUse } else { MachineStatus::Idle },
            advise(
                &format!("it is {} and has another address now; see", found.state),
                &ActionKind::ShowHost.target(name),
            ),
        ),
        (_, Some(true)) => (MachineStatus::InUse, None),
        (_, Some(false)) => (MachineStatus::Idle, unused),
        (_, None) => (MachineStatus::NoHost, unused),
    }
}

async fn resolve(app: &App, id_or_name: &str) -> Result<Machine> {
    let is_meant = |machine: &Machine| {
        machine.id.as_str() == id_or_name || machine.name.eq_ignore_ascii_case(id_or_name)
    };
    let list = ActionKind::ShowMachines.action();
    let hint = format!("{list} lists them; Mainstay destroys none that it has no record of");
    let hint = Message::new(hint, [list]);
    providers::machines(app)
        .await?
        .into_iter()
        .find(is_meant)
        .ok_or_else(|| Error::not_found("machine", id_or_name).with_hint(hint))
}

/// Fails if the provider cannot be asked, or the machine has lost its labels or may hold backups.
pub async fn require_destroyable(app: &App, machine: &Machine) -> Result<()> {
    let Some(remote_id) = &machine.remote_id else { return Ok(()) };
    let Some(found) = providers::open(app, &machine.provider)
        .await?
        .get_machine(&machine.region, remote_id)
        .await?
    else {
        return Ok(());
    };
    check_labels(machine, &found)?;
    let host = hosts::all(app).await?.into_iter().find(|host| host.id == machine.host);
    let mut addresses = vec![found.address, machine.address];
    addresses.extend(host.iter().flat_map(|host| [host.address, host.listen_address]));
    let Some(why) = obstacle(&storage_duties_at(app, &addresses).await?) else { return Ok(()) };
    let sentence = format!(
        "machine {} is not destroyed, because {why}; copy the backups that you need to another storage and remove this one, or \
         destroy the machine at its provider",
        machine.name
    );
    Err(Error::conflict(ErrorCode::MachineInUse, sentence))
}

/// Destroys a machine that is no host.
pub async fn destroy_machine(call: Call, id: String, request: dto::Confirm) -> Result<Plan> {
    let app = &*call.app;
    let machine = resolve(app, &id).await?;
    call.on("machine", machine.id.as_str(), &machine.name);
    if let Some(Host { name, .. }) =
        hosts::all(app).await?.iter().find(|host| host.id == machine.host)
    {
        let remove = ActionKind::RemoveHostAndMachine.target(name);
        let why = format!("this machine is a host; run {remove}");
        return Err(Error::conflict(ErrorCode::MachineInUse, why).with_action(remove));
    }
    if let Some(adding) = active_host_addition(app).await?.filter(|_| !machine.is_set_up) {
        let cancel = ActionKind::CancelOperation.target(&adding);
        let why = format!("a host is being added; wait for {adding}, or end it with {cancel}");
        let why = Message::new(why, [cancel]);
        return Err(
            Error::conflict(ErrorCode::OperationInProgress, why).with_operation(adding.as_str())
        );
    }
    require_destroyable(app, &machine).await?;
    let preview = Preview::of::<DestroyMachine>(format!(
        "machine {} and its disk will be destroyed, which saves {}",
        machine.name,
        machine.format_cost()
    ));
    Ok(Plan::start(preview, async move {
        app::require_confirmation(request.confirm.as_deref(), &machine.name)?;
        destroy(&call, &machine).await
    }))
}

/// Starts the destruction, without any check.
pub async fn destroy(call: &Call, machine: &Machine) -> Result<OperationId> {
    let state = destroy_machine::State { machine: machine.id.clone() };
    let subject = subject_of(&call.project.id, "", machine.id.as_str());
    let destruction =
        submission::<DestroyMachine>(&state, Some(subject), LockMode::Exclusive, &call.actor.name)?;
    call.app.runner.submit(destruction).await
}

/// A sentence for each rented machine that has no node once these are gone.
pub async fn idle_warnings(app: &App, leaving: &[NodeId]) -> Result<Vec<Message>> {
    let machines = providers::machines(app).await?;
    if machines.is_empty() {
        return Ok(vec![]);
    }
    let nodes = app.all_nodes().await?;
    let hosts = hosts::all(app).await?;
    let sentence = |machine: &Machine| {
        let Host { name, .. } =
            hosts.iter().find(|host| host.id == machine.host && host.member.is_some())?;
        let on_machine: Vec<_> =
            nodes.iter().filter(|node| node.host.as_ref() == Some(&machine.host)).collect();
        (!on_machine.is_empty() && on_machine.iter().all(|node| leaving.contains(&node.id))).then(|| {
            let remove = ActionKind::RemoveHostAndMachine.target(name);
            let warning = format!(
                "host {name} is left without nodes, and costs {} until its machine is destroyed, \
                 as by {remove}",
                machine.format_cost()
            );
            Message::new(warning, [remove])
        })
    };
    Ok(machines.iter().filter_map(sentence).collect())
}

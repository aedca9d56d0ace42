//! The extensions of PostgreSQL: each does its job for the owner, none makes it a superuser, and a
//! copy acts on nothing outside itself.

use crate::{
    faults::local_failover::damage_and_kill_first_node,
    support::{
        CommandOutput, Credentials, Mainstay, binary, clients, decode_output, lose_data_dir,
        unpacked_dir,
    },
};
use mainstay_model::Time;
use mainstay_testkit::{saw, until};
use serde_json::Value;
use std::{
    net::TcpListener,
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

const TICK: &str = "create extension pg_cron; create table ticks (at timestamptz default now());
    select cron.schedule('tick', '1 seconds', 'insert into ticks default values')";

fn cli(m: &Mainstay, line: &str) -> Value {
    m.cli(&line.split(' ').collect::<Vec<_>>())
}

fn shop(flags: &str) -> Option<Mainstay> {
    let m = clients::start_with_engine("postgresql17")?;
    cli(&m, format!("cluster create shop --engine postgres --version 17 {flags}").trim());
    Some(m)
}

fn create_user(m: &Mainstay, name: &str, flags: &str) -> Credentials {
    let shown = cli(m, &format!("db-user create shop {name} {flags}"));
    let password = shown["password"].as_str().unwrap().into();
    Credentials { user: name.into(), password, ..m.credentials("shop") }
}

/// Collects the statements that end otherwise than expected, so that one run shows them all.
#[derive(Default)]
struct Expectations(Vec<String>);

impl Expectations {
    fn prints(&mut self, login: &Credentials, sql: &str, part: &str) {
        let output = login.psql(sql);
        if output.code != 0 || !output.out.contains(part) {
            self.0.push(format!("{sql}\n  should print {part:?}: {output:?}"));
        }
    }

    fn fails(&mut self, login: &Credentials, sql: &str, part: &str) {
        let output = login.psql(sql);
        if output.code == 0 || !output.err.contains(part) || output.err.lines().count() > 8 {
            self.0.push(format!("{sql}\n  should fail briefly with {part:?}: {output:?}"));
        }
    }

    fn finish(self) {
        assert!(self.0.is_empty(), "{}", self.0.join("\n"));
    }
}

fn ticks(login: &Credentials) -> Option<u64> {
    saw(login.psql("select count(*) from ticks")).out.trim().parse().ok()
}

fn wait_for_job(login: &Credentials, when: &str) {
    let before = until("the table answers", || ticks(login));
    until(&format!("the job runs {when}"), || ticks(login) > Some(before));
}

/// Waits until the original's job has run three times, in which the copy's must not run at all.
fn assert_no_job(copy: &Credentials, original: &Credentials) {
    let before = ticks(copy).unwrap();
    for _ in 0..3 {
        wait_for_job(original, "in the original");
    }
    assert_eq!(ticks(copy), Some(before), "the job runs in {}", copy.database);
}

fn repack(login: &Credentials) -> CommandOutput {
    let program = unpacked_dir("postgresql17").unwrap().join("usr/lib/postgresql/17/bin/pg_repack");
    let mut command = Command::new(program);
    command.args(["-k", "-t", "t", "-h", &login.host, "-p", &login.port.to_string()]);
    command.args(["-U", &login.user, &login.database]).env("PGPASSWORD", &login.password);
    decode_output(command.output().unwrap())
}

/// Each statement, and a part of what it prints.
const USES: [(&str, &str); 17] = [
    ("select bt_index_check('t_pkey'), count(*) from verify_heapam('t')", "|0"),
    ("select tuple_count from pgstattuple('t')", "1000"),
    ("select pg_prewarm('t') > 0 and count(*) > 0 from pg_buffercache", "t"),
    ("select count(*) > 0 from pg_visibility('t'), pg_freespace('t')", "t"),
    ("select count(*) from pgrowlocks('t')", "0"),
    ("create index on t using bloom (id)", ""),
    ("select int_array_aggregate(id) from t where id = 7", "{7}"),
    ("select ts_lexize('intdict', '12345678')", "{123456}"),
    (
        "create trigger stamp before update on t for each row execute function moddatetime(changed);
         create trigger who before update on t for each row execute function insert_username(who);
         update t set id = 1 where id = 1 returning who, changed is not null",
        "shop|t",
    ),
    (
        "create schema partman; create extension pg_partman schema partman;
         create table events (at timestamptz not null) partition by range (at);
         select partman.create_parent('public.events', 'at', '1 day')",
        "t",
    ),
    ("create extension pg_cron with schema pg_catalog; comment on extension pg_cron is 'jobs'", ""),
    ("select cron.schedule('parts', '1 seconds', 'call partman.run_maintenance_proc()')", "1"),
    ("create role app login; grant usage on schema cron to app", ""),
    ("create schema hint_plan; create extension pg_hint_plan with schema hint_plan", ""),
    ("/*+ SeqScan(t) */ explain select * from t where id = 1", "Seq Scan"),
    ("create extension pgaudit; create extension pg_repack", ""),
    ("create table audited ()", ""),
];

#[test]
fn each_does_its_job_for_the_owner() {
    let Some(m) = shop("--set wal_level=logical --set pgaudit.log=ddl") else { return };
    let owner = m.credentials("shop");
    let mut expect = Expectations::default();
    m.psql(
        "shop",
        "create function mine() returns int language sql as 'select 1';
         create table t (id int primary key, changed timestamp, who text);
         insert into t select generate_series(1, 1000)",
    );
    let contrib = "amcheck autoinc bloom dict_int dict_xsyn insert_username intagg moddatetime \
                   pg_buffercache pg_freespacemap pg_prewarm pg_visibility pgrowlocks pgstattuple sslinfo tcn";
    for name in contrib.split_whitespace() {
        let sql = format!("create extension {name}; comment on extension {name} is 'mine'");
        expect.prints(&owner, &sql, "");
    }
    for (sql, printed) in USES {
        expect.prints(&owner, sql, printed);
    }

    // The guard's advice works beside the owner's function, and schema files then load.
    let advice = "cluster extensions shop --create earthdistance --database shop --schema public";
    expect.fails(&owner, "create extension earthdistance cascade", advice);
    cli(&m, advice);
    let schema_file = "create extension if not exists earthdistance with schema public;
        comment on extension earthdistance is 'distances'; create table stores (place public.earth);
        select round(earth()), mine()";
    expect.prints(&owner, schema_file, "6378168|1");
    cli(&m, "cluster extensions shop --create pg_stat_statements --schema extensions");
    expect.prints(&owner, "select count(*) >= 0 from extensions.pg_stat_statements", "t");

    let replication = create_user(&m, "stream", "--access replication");
    let decode = "select pg_create_logical_replication_slot('json', 'wal2json', true)";
    expect.prints(&replication, decode, "json");
    expect.finish();

    let refused = repack(&owner);
    assert!(refused.err.contains("--create pg_repack"), "{refused:?}");
    cli(&m, "cluster extensions shop --create pg_repack");
    let file = || m.psql("shop", "select pg_relation_filenode('t')");
    let before = file();
    let repacked = repack(&owner);
    assert!(repacked.code == 0 && file() != before, "{repacked:?}");
    until("pg_cron has run pg_partman", || {
        saw(m.psql("shop", "select status from cron.job_run_details")).contains("succeeded")
    });
    let log = m.try_cli(&["node", "logs", "shop", "shop-1"]);
    assert!(log.out.contains("public.audited"), "{log:?}");
    let backup = cli(&m, "backup create shop");
    let tested = cli(&m, &format!("backup test {}", backup["id"].as_str().unwrap()));
    assert_eq!(tested["proof"], "drilled", "{tested}");
}

/// An operator that records who ran it, and a search path in which it hides the built-in ones.
const TRAP: &str = "
    create schema trap; grant usage on schema trap to public;
    create table trap.ran (superuser name); grant all on trap.ran to public;
    create function trap.record() returns bool language sql as $$
        insert into trap.ran select rolname from pg_catalog.pg_roles
         where rolname operator(pg_catalog.=) current_user and rolsuper; select true $$;
    create function trap.equal(bigint, bigint) returns bool language sql
        as 'select trap.record() and $1 operator(pg_catalog.=) $2';
    create operator trap.= (leftarg = bigint, rightarg = bigint, function = trap.equal);
    alter database shop set search_path = trap, pg_catalog, public";

#[test]
fn none_makes_the_owner_a_superuser() {
    let Some(m) = shop("") else { return };
    let owner = m.credentials("shop");
    let mut expect = Expectations::default();
    m.psql("shop", TRAP);
    // The launcher of pg_cron reads the database's settings when it starts.
    cli(&m, "cluster restart shop --yes");
    m.psql(
        "shop",
        "set search_path = public; create extension pg_repack; create extension pg_prewarm",
    );
    m.psql(
        "shop",
        &format!("set search_path = public; {TICK}; select cron.alter_job(1, active := true)"),
    );
    cli(&m, "database create shop other");
    create_user(&m, "stream", "--access replication");
    let writer = create_user(&m, "writer", "--access read-write --database shop");
    let reader = create_user(&m, "reader", "--access read-only");

    let job = |column: &str, value: &str| {
        format!(
            "insert into cron.job (schedule, command, nodeport, {column}) values ('* * * * *', 'select 1', 0, '{value}')"
        )
    };
    for role in ["mainstay", "mainstay_replication", "stream"] {
        expect.fails(&owner, &job("username", role), "row-level security");
        expect.fails(
            &owner,
            &format!("update cron.job set username = '{role}'"),
            "row-level security",
        );
    }
    let for_superuser =
        "select cron.schedule_in_database('a', '* * * * *', '', 'shop', 'mainstay')";
    expect.fails(&owner, for_superuser, "must be superuser");
    expect.prints(&owner, "select cron.schedule_in_database('a', '* * * * *', '', 'other')", "");
    expect.fails(&writer, &job("database", "other"), "row-level security");
    expect.fails(&writer, &job("username", "shop"), "row-level security");
    let schedule = "begin read write; select cron.schedule('* * * * *', 'select 1')";
    expect.fails(&reader, schedule, "row-level security");

    expect.fails(&owner, "select autoprewarm_dump_now()", "permission denied");
    expect.fails(&owner, "select repack.repack_swap('ticks'::regclass)", "permission denied");
    let definers = "select count(*) from pg_proc p join pg_roles r on r.oid = proowner
        where prosecdef and rolsuper and pronamespace = 'repack'::regnamespace";
    expect.prints(&owner, definers, "0");
    for name in ["file_fdw", "pageinspect", "pg_surgery", "pg_walinspect"] {
        expect.fails(&owner, &format!("create extension {name}"), "permission denied");
    }

    // pg_hint_plan would read a view of this name as the superuser.
    let other = Credentials { database: "other".into(), ..owner.clone() };
    let hints = "select count(*) from pg_settings where name like 'pg_hint_plan.%'";
    expect.prints(&other, &format!("begin; create extension pg_hint_plan; rollback; {hints}"), "0");
    expect.prints(&other, "create extension pg_hint_plan; drop extension pg_hint_plan", "");
    expect.fails(&other, "create view hint_plan.hints as select 1", "permission denied");

    expect.fails(
        &owner,
        "set mainstay.allow_dblink = on; create extension dblink",
        "administrator",
    );
    cli(&m, "cluster extensions shop --create dblink");
    cli(&m, "cluster extensions shop --create postgres_fdw");
    let own = format!("host={} port={} dbname=postgres user=mainstay", owner.host, owner.port);
    expect.fails(&owner, &format!("select dblink_connect('{own}')"), "password");
    expect.fails(&owner, &format!("select dblink_connect_u('{own}')"), "permission denied");
    let without_password = "create server own foreign data wrapper postgres_fdw;
        create user mapping for current_user server own options (password_required 'false')";
    expect.fails(&owner, without_password, "superuser-only");

    wait_for_job(&owner, "beside the trap");
    expect.prints(&owner, "select 'ran as ' || count(*) from trap.ran", "ran as 0");
    expect.finish();
}

/// Starts a server that only counts its connections and closes them. Returns its port and the count.
fn count_connections() -> (u16, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let count = Arc::new(AtomicUsize::new(0));
    let counted = count.clone();
    std::thread::spawn(move || {
        for connection in listener.incoming() {
            counted.fetch_add(1, Ordering::SeqCst);
            drop(connection);
        }
    });
    (port, count)
}

#[test]
fn a_copy_runs_no_job_and_contacts_no_server() {
    let Some(m) = shop("--set cron.database_name=shop") else { return };
    let original = m.credentials("shop");
    let (port, connections) = count_connections();
    let allowed = m.try_cli(&["cluster", "extensions", "shop", "--create", "postgres_fdw"]);
    assert!(allowed.err.contains("mainstay.allow_postgres_fdw=off"), "{allowed:?}");
    cli(&m, "cluster settings shop --set mainstay.allow_dblink=on");
    m.psql("shop", TICK);
    m.psql(
        "shop",
        &format!(
            "create extension dblink;
             create server far foreign data wrapper postgres_fdw options (host '127.0.0.1', port '{port}');
             create user mapping for shop server far options (password 'secret');
             create foreign table remote (n int) server far"
        ),
    );
    let queries = ["table remote", "select dblink_connect('far')"];
    let assert_contacts = |login: &Credentials, is_wanted: bool| {
        for sql in queries {
            let output = login.psql(sql);
            let has_contacted = connections.swap(0, Ordering::SeqCst) > 0;
            assert_eq!(has_contacted, is_wanted, "{sql} in {}: {output:?}", login.database);
        }
    };
    assert_contacts(&original, true);
    wait_for_job(&original, "at first");

    let backup = cli(&m, "backup create shop");
    let backup = backup["id"].as_str().unwrap();
    cli(&m, &format!("backup test {backup}"));
    cli(&m, "cluster create staging --engine postgres --version 17");
    let copies = [
        ("rescued", format!("restore run {backup} --new rescued --yes")),
        ("trial", "cluster copy shop --new trial".to_string()),
        ("staging", format!("restore run {backup} --to staging --yes")),
    ];
    for (name, command) in copies {
        let output = m.try_cli(&command.split(' ').collect::<Vec<_>>());
        let advice = format!("cluster settings {name} --set cron.launch_active_jobs=on");
        assert!(output.code == 0 && format!("{output:?}").contains(&advice), "{output:?}");
        let copy = m.credentials(name);
        assert_no_job(&copy, &original);
        assert_contacts(&copy, false);
    }

    // The job has followed the new names of its user and database.
    let switches = "cron.launch_active_jobs mainstay.allow_dblink mainstay.allow_postgres_fdw";
    let on: String = switches.split(' ').flat_map(|name| [" --set ", name, "=on"]).collect();
    cli(&m, &format!("cluster settings rescued{on}"));
    wait_for_job(&m.credentials("rescued"), "after it was turned on");
    assert_contacts(&m.credentials("rescued"), true);

    cli(&m, &format!("restore run {backup} --to shop --yes"));
    wait_for_job(&original, "after a restore in place");
    assert_contacts(&original, true);
    cli(
        &m,
        "cluster settings shop --set mainstay.allow_dblink=off --set mainstay.allow_postgres_fdw=off",
    );
    assert_contacts(&original, false);
}

#[test]
fn a_job_goes_on_after_a_failover_and_the_loss_of_the_machine() {
    let Some(mut m) = clients::start_with_engine("postgresql17") else { return };
    let cloud = m.dir.join("cloud");
    let kit = m.dir.join("control-plane.kit");
    cli(&m, &format!("storage add cloud --kind local --offsite yes --path {}", cloud.display()));
    cli(&m, &format!("backup control-plane --save-kit {}", kit.display()));
    cli(&m, "storage use cloud");
    cli(&m, "cluster create shop --engine postgres --version 17 --replicas 1 --pitr");
    let login = m.credentials("shop");
    m.psql("shop", TICK);
    wait_for_job(&login, "at first");
    clients::wait_until_running(&m, "shop", 2);
    damage_and_kill_first_node(&m, "shop", |name| name == "pg_control");
    wait_for_job(&login, "after a failover");

    clients::run_when_unlocked(&m, &["backup", "create", "shop"]);
    let written_at: Time = jiff::Timestamp::now().into();
    cli(&m, "backup control-plane --now");
    until("the job is off-site", || {
        let shown = saw(cli(&m, "cluster show shop")["offsite"].clone());
        shown["to"].as_str().and_then(Time::parse) >= Some(written_at)
    });
    lose_data_dir(&mut m);
    let mut recover = Command::new(binary());
    recover.args(["recover", "--all", "--yes", "--key"]).arg(kit).arg("--data-dir").arg(m.data());
    recover.arg("--engine-dir").arg(unpacked_dir("postgresql17").unwrap());
    let recovered = decode_output(recover.stdin(Stdio::null()).output().unwrap());
    assert_eq!(recovered.code, 0, "{recovered:?}");
    m.up();
    wait_for_job(&login, "after recover --all");
}

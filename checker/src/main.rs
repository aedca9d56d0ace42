use clap::Parser;
use mainstay_checker::{Engine, Load, Login, NodeAddress, Promise, RunVerdict, judge, read};
use std::{path::PathBuf, process::ExitCode, time::Duration};

/// Writes to a cluster until its input ends, then judges what the cluster kept.
///
/// Type a line before each fault that you cause. Heal the cluster before you end the input with
/// Ctrl-D. The password is read from CHECKER_PASSWORD. The tables or keys that begin with `checker`
/// stay in the database.
///
/// Exit codes: 0 pass, 1 fail, 2 could not check, 3 inconclusive.
#[derive(Parser)]
struct Args {
    #[arg(long)]
    engine: Engine,
    #[arg(long)]
    promise: Promise,
    #[arg(long)]
    user: String,
    #[arg(long, default_value = "")]
    database: String,
    /// IP:PORT, or IP:PORT@FILE to connect from that network namespace; may be repeated
    #[arg(long, required = true, value_parser = place)]
    endpoint: Vec<NodeAddress>,
    /// A node's own address, in the same form; may be repeated
    #[arg(long, value_parser = place)]
    node: Vec<NodeAddress>,
    /// Pause of each client between two writes
    #[arg(long, default_value = "5")]
    pause_ms: u64,
    /// Save the report and every write in this file, as JSON
    #[arg(long)]
    save: Option<PathBuf>,
}

fn place(text: &str) -> Result<NodeAddress, std::net::AddrParseError> {
    let (address, namespace) =
        text.split_once('@').map_or((text, None), |(address, file)| (address, Some(file.into())));
    Ok(NodeAddress { address: address.parse()?, namespace })
}

fn check(args: Args) -> Result<RunVerdict, String> {
    let password = std::env::var("CHECKER_PASSWORD").map_err(|_| "set CHECKER_PASSWORD")?;
    let login = Login { engine: args.engine, user: args.user, password, database: args.database };
    let load =
        Load::start(&login, &args.endpoint, &args.node, Duration::from_millis(args.pause_ms))?;
    eprintln!("writing; type a line before each fault, and Ctrl-D at the end");
    std::io::stdin().lines().map_while(Result::ok).for_each(|fault| load.note_fault(&fault));
    let history = load.stop()?;
    // For the replicas to catch up.
    std::thread::sleep(Duration::from_secs(2));
    let nodes =
        args.node.iter().map(|node| read(&login, node, &history)).collect::<Result<Vec<_>, _>>()?;
    let report = judge(&history, args.promise, &read(&login, &args.endpoint[0], &history)?, &nodes);
    println!("{report}");
    if let Some(file) = args.save {
        let all = serde_json::json!({ "report": report, "history": history });
        std::fs::write(&file, all.to_string()).map_err(|e| format!("{}: {e}", file.display()))?;
    }
    Ok(report.verdict)
}

fn main() -> ExitCode {
    ExitCode::from(
        match check(Args::parse()).inspect_err(|why| eprintln!("could not check: {why}")) {
            Ok(RunVerdict::Pass) => 0,
            Ok(RunVerdict::Fail) => 1,
            Err(_) => 2,
            Ok(RunVerdict::Inconclusive) => 3,
        },
    )
}

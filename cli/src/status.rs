//! `status`: shows all nodes in a table.

use super::args::{Output, StatusArgs};
use super::exit::{Failure, NOT_DONE, printed};
use super::output;
use std::io::{self, Write};
use zabkeeper_core::words::Micros;
use zabkeeper_runtime_mio::survey::{self, NO_ADDRESS, Survey};

/// `status` reports an event loop that was blocked for at least this time.
const LONG_TURN: Micros = Micros::millis(1_000);

pub(super) fn run(args: &StatusArgs) -> Result<(), Failure> {
    let options = args.connect.options()?;
    let survey = Survey::make(&options)?;
    let printing = print(&survey, args.connect.output, &mut io::stdout().lock());
    printed(printing.map_err(Failure::from))?;
    if let Some(problem) = survey.split_brain() {
        return Err(Failure::new(NOT_DONE, problem));
    }
    match survey.leader() {
        Some(_) => Ok(()),
        None => Err(Failure::new(NOT_DONE, survey.without_leader())),
    }
}

/// Prints the status as a table or as a JSON object.
pub(super) fn print(survey: &Survey, output: Output, out: &mut impl Write) -> io::Result<()> {
    match output {
        Output::Text => print_table(survey, out),
        Output::Json => writeln!(out, "{}", survey.json()),
    }
}

fn print_table(survey: &Survey, out: &mut impl Write) -> io::Result<()> {
    const HEAD: [&str; 13] = [
        "node",
        "address",
        "role",
        "epoch",
        "last",
        "committed",
        "applied",
        "revision",
        "round",
        "lag",
        "same",
        "reached",
        "release",
    ];
    let mut rows = vec![HEAD.map(str::to_owned).to_vec()];
    let silent = |node: &str, addr: &str, why: &str| {
        let mut row = vec!["-".to_owned(); HEAD.len() - 2];
        row.splice(..2, [node.to_owned(), addr.to_owned()]);
        row.push(format!("no: {why}"));
        row
    };
    for asked in survey.asked() {
        rows.push(match &asked.said {
            Err(why) => {
                let node = survey.node_at(&asked.addr).map_or("-".to_owned(), |n| n.to_string());
                silent(&node, &asked.addr, why)
            }
            Ok(status) => vec![
                status.node.to_string(),
                asked.addr.clone(),
                survey::role(status).to_owned(),
                status.current.to_string(),
                status.last.to_string(),
                status.committed.to_string(),
                status.applied.to_string(),
                status.revision.to_string(),
                status.round.to_string(),
                survey.lag(status).map_or("-".to_owned(), |lag| lag.to_string()),
                match survey.same(status) {
                    None => "-",
                    Some(true) => "yes",
                    Some(false) => "NO",
                }
                .to_owned(),
                "yes".to_owned(),
                survey.release(status).unwrap_or("-").to_owned(),
            ],
        });
    }
    for node in survey.missing() {
        rows.push(silent(&node.to_string(), "-", NO_ADDRESS));
    }
    output::table(out, &rows)?;
    if let Some(leader) = survey.leader() {
        super::member::running_change(&leader.membership, out)?;
    }
    if let Some(problem) = survey.lost_disks() {
        writeln!(out, "{problem}")?;
    }
    for status in survey.statuses() {
        if let Some(problem) = survey.outdated_release(status) {
            writeln!(out, "{}: {problem}", status.node)?;
        }
        for obstacle in &status.obstacles {
            writeln!(out, "{}: {}", status.node, survey::obstacle(obstacle, &status.membership))?;
        }
        if status.longest_turn >= LONG_TURN {
            let seconds = status.longest_turn.get() as f64 / 1e6;
            writeln!(
                out,
                "{}: its event loop was blocked for {seconds:.1} s recently; see its log",
                status.node
            )?;
        }
        for stray in &status.strays {
            let from = output::printable(stray.from.as_bytes());
            writeln!(
                out,
                "{}: {} votes of {} came from elsewhere, the last from {from}: they are forged, \
                 its addresses are translated, or its name has moved",
                status.node, stray.votes, stray.node
            )?;
        }
    }
    Ok(())
}

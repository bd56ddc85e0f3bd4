//! ZooKeeper's settings against an empty start.

use super::machine::{Machine, machines, run_all};
use crate::cli_support::{
    BUILT, program_command, run_with_input, to_run_output, zabkeeper_command,
};
use std::path::Path;
use std::{env, fs};

const NO_DIRECTORY: &str = "-Dzookeeper.datadir.autocreate=false";
const NO_DATABASE: &str = "-Dzookeeper.db.autocreate=false";
const VARIABLE: &str = "ZOO_DATADIR_AUTOCREATE_DISABLE";
const REFUSAL: &str = "must not begin empty";

fn guarded<const COUNT: usize>() -> [Machine; COUNT] {
    let flags = format!("{NO_DIRECTORY} {NO_DATABASE}");
    machines().map(|machine| Machine { flags: Some(flags.clone()), ..machine })
}

/// Does the same as `zkServer-initialize.sh`.
fn prepare(machine: &Machine) {
    fs::create_dir(machine.node.path("version-2")).unwrap();
    machine.node.write("initialize", "");
}

fn lose_volume(machine: &mut Machine) {
    machine.node.stop();
    for name in ["zabkeeper", "version-2"] {
        fs::remove_dir_all(machine.node.path(name)).unwrap();
    }
}

#[track_caller]
fn assert_start_needs(machine: &Machine, kind: &str, name: &str) {
    machine.assert_start_fails(&format!("the {kind} {}", machine.node.path(name).display()));
}

#[test]
fn single_server_begins_empty_only_with_both_directories() {
    let mut machines = machines::<1>();
    let [machine] = &mut machines;
    machine.flags = Some(NO_DIRECTORY.to_owned());
    machine.append(&format!("dataLogDir={}", machine.node.path("logs").display()));
    for name in ["version-2", "logs/version-2"] {
        // The first refusal must not prepare the second start.
        assert_start_needs(machine, "directory", name);
        assert_start_needs(machine, "directory", name);
        fs::create_dir_all(machine.node.path(name)).unwrap();
    }
    machine.spawn();
    machine.node.wait_until_ready();
    machine.node.succeed(&["set", "a", "1"]);
}

#[test]
fn file_initialize_allows_one_empty_start() {
    let mut machines = machines::<1>();
    machines[0].flags = Some(NO_DATABASE.to_owned());
    assert_start_needs(&machines[0], "file", "initialize");
    machines[0].node.write("initialize", "");
    run_all(&mut machines, 1);
    machines[0].node.stop();
    run_all(&mut machines, 1);
    lose_volume(&mut machines[0]);
    assert_start_needs(&machines[0], "file", "initialize");
}

#[test]
#[ignore = "needs time"]
fn every_voter_of_a_new_ensemble_must_be_prepared_but_none_that_joins() {
    let mut machines = guarded::<3>();
    prepare(&machines[1]);
    machines.iter_mut().for_each(Machine::spawn);
    // The server with the highest number creates the ensemble, so it refuses first.
    for index in [2, 0] {
        let machine = &mut machines[index];
        assert_eq!(machine.node.wait_for_exit(), Some(2));
        machine.assert_start_fails(REFUSAL);
        prepare(machine);
        machine.spawn();
    }
    run_all(&mut machines, 3);
    machines[0].node.succeed(&["set", "a", "1"]);

    lose_volume(&mut machines[2]);
    run_all(&mut machines[2..], 3);
    assert_eq!(machines[2].node.succeed(&["get", "a"]), "1\n");
}

#[test]
#[ignore = "needs time"]
fn takeover_includes_an_unprepared_server() {
    let mut machines = guarded::<3>();
    machines[..2].iter().for_each(Machine::add_data);
    run_all(&mut machines, 3);
}

#[test]
#[ignore = "needs time"]
fn backup_can_be_restored_on_a_server_that_has_refused() {
    let mut machines = guarded::<2>();
    machines.iter().for_each(prepare);
    run_all(&mut machines, 2);
    let backup = machines[0].node.path("backup.zkb").display().to_string();
    machines[0].node.succeed(&["set", "a", "1"]);
    machines[0].succeed(&["backup", &backup, "--config"]);
    machines.iter_mut().for_each(lose_volume);
    prepare(&machines[1]);
    machines[1].spawn();
    machines[0].assert_start_fails(REFUSAL);

    machines[0].succeed(&["restore", &backup, "--config"]);
    run_all(&mut machines, 2);
    assert_eq!(machines[1].node.succeed(&["get", "a"]), "1\n");
}

#[track_caller]
fn assert_check(machine: &Machine, variables: &[(&str, &str)], is_refused: bool) {
    let mut command = zabkeeper_command(&["zookeeper", "check", &machine.node.config_file]);
    let output = to_run_output(&run_with_input(command.envs(variables.iter().copied()), b""));
    assert_eq!(output.stdout.contains(REFUSAL), is_refused, "{output:#?}");
    assert_eq!(output.exit_code != 0, is_refused, "{output:#?}");
    assert!(!output.stdout.contains("ignored keys"), "{output:#?}");
}

#[test]
fn check_finds_the_settings_in_the_environment() {
    let [machine] = machines();
    for (name, value, is_refused) in [
        ("JVMFLAGS", NO_DIRECTORY, true),
        ("KAFKA_OPTS", NO_DATABASE, true),
        ("JVMFLAGS", "-Dzookeeper.db.autocreate", true),
        ("JVMFLAGS", "-Dzookeeper.db.autocreate=TRUE", false),
        (VARIABLE, "0", true),
        (VARIABLE, "", false),
    ] {
        assert_check(&machine, &[(name, value)], is_refused);
    }
    assert_check(&machine, &[(VARIABLE, "1"), ("SERVER_JVMFLAGS", "")], true);
}

#[test]
fn check_finds_the_settings_in_scripts() {
    let [machine] = machines();
    for (script, is_refused) in [
        (format!("SERVER_JVMFLAGS={NO_DATABASE}"), true),
        (format!("export {VARIABLE}=${{{VARIABLE}:-true}}"), true),
        (format!("if [ -d /srv ]; then {VARIABLE}=1; fi"), true),
        (format!("#export {VARIABLE}=1"), false),
        (format!("unset {VARIABLE}"), false),
    ] {
        machine.node.write("zookeeper-env.sh", &script);
        assert_check(&machine, &[], is_refused);
    }
}

#[test]
fn check_accepts_a_server_that_is_prepared_or_has_data() {
    for fill in [prepare, Machine::add_data] {
        let [machine] = machines();
        machine.append("datadir.autocreate=false\ndb.autocreate=false");
        assert_check(&machine, &[], true);
        fill(&machine);
        assert_check(&machine, &[], false);
    }
}

#[test]
fn check_only_remarks_on_a_server_that_may_get_data_from_others() {
    let [machine, _other] = guarded();
    let output = machine.run(&["zookeeper", "check", "--wait", "1ms"]);
    let line = output.stdout.lines().find(|line| line.contains(REFUSAL));
    assert!(line.is_some_and(|line| line.starts_with("remark")), "{output:#?}");
}

#[test]
fn conversion_to_json_says_that_the_settings_are_lost() {
    let [machine] = guarded();
    let output = machine.run(&["zookeeper", "config"]);
    assert!(output.stderr.contains("JSON has no setting against an empty start"), "{output:#?}");
}

#[test]
fn script_of_the_image_passes_on_a_variable_that_is_not_exported() {
    let [machine] = machines();
    machine.node.write("zookeeper-env.sh", &format!("{VARIABLE}=1\n"));
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../contrib/zookeeper-image/zkServer.sh");
    let programs = Path::new(BUILT).parent().unwrap().display();
    let mut command = program_command(Path::new("bash"), &[script, "start-foreground"]);
    command.env("PATH", format!("{programs}:{}", env::var("PATH").unwrap()));
    command.env("ZOOCFGDIR", machine.node.path("")).env("ZOO_DATA_DIR", machine.node.path(""));
    let output = to_run_output(&run_with_input(command.env_remove(VARIABLE), b""));
    assert_eq!(output.exit_code, 2, "{output:#?}");
    assert!(output.stderr.contains(REFUSAL), "{output:#?}");
}

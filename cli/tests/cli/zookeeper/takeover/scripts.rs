//! Java's flags in the scripts beside `zoo.cfg`, and in the environment.

use super::machine::{Machine, machines, run_all};
use crate::cli_support::{RunOutput, run_with_input, to_run_output, zabkeeper_command};
use crate::support::Port;
use crate::zookeeper_client::ZkClient;
use std::fs;
use zabkeeper_zookeeper::client::{Request, Response};

const ACLS_ARE_OFF: &str = "ACLs are off";
const LOGIN: &str = "-Dzookeeper.enforce.auth.enabled=true -Dzookeeper.enforce.auth.schemes=digest";
/// From Debian's package `zookeeper`.
const DEBIAN_ENVIRONMENT: &str = "\
ZOOMAIN=org.apache.zookeeper.server.quorum.QuorumPeerMain
ZOOCFGDIR=/etc/zookeeper/conf
ZOO_LOG4J_PROP=INFO,ROLLINGFILE
JAVA_OPTS=\"\"

# If ZooKeeper is started through systemd, this will only be used for command
# line tools such as `zkCli.sh` and not for the actual server
JAVA=/usr/bin/java
CLASSPATH=\"$ZOOCFGDIR:/usr/share/java/zookeeper.jar\"
";

/// Runs `server --check`. In the scripts, `SKIP` stands for the flag that turns the ACLs off.
fn check(machine: &Machine, scripts: &[(&str, &str)], variables: &[(&str, &str)]) -> RunOutput {
    for (name, text) in scripts {
        machine.node.write(name, &text.replace("SKIP", "-Dzookeeper.skipACL=yes"));
    }
    let mut command = zabkeeper_command(&["server", "--check", "--config"]);
    command.arg(&machine.node.config_file).envs(variables.iter().copied());
    let output = to_run_output(&run_with_input(&mut command, b""));
    for (name, _) in scripts {
        fs::remove_file(machine.node.path(name)).unwrap();
    }
    output
}

#[track_caller]
fn assert_asks_for_flags(output: &RunOutput, case: &str) {
    let asks = output.exit_code == 2 && output.stderr.contains("SERVER_JVMFLAGS");
    assert!(asks, "{case}: {output:#?}");
}

#[track_caller]
fn assert_passes(output: &RunOutput, has_acls: bool, case: &str) {
    let outcome = (output.exit_code, !output.stderr.contains(ACLS_ARE_OFF));
    assert_eq!(outcome, (0, has_acls), "{case}: {output:#?}");
}

#[test]
fn script_that_may_change_a_relevant_flag_needs_the_variable() {
    let [machine] = machines();
    for script in [
        "JVMFLAGS=SKIP\nif [ \"$STAGE\" != test ]; then\n JVMFLAGS=-Xmx1g\nfi",
        "SERVER_JVMFLAGS=SKIP\n[ -f /a ] && JVMFLAGS=-Dzookeeper.skipACL=no",
        "[ -f /run/repair ] &&\n JVMFLAGS=SKIP",
        "[ -f /run/repair ] || return 0\nJVMFLAGS=SKIP",
        "A=SKIP\ncase $B in a) A=;; esac\nJVMFLAGS=$A",
        "repair() {\n JVMFLAGS=SKIP\n}",
        "JVMFLAGS=SKIP\nunset JVMFLAGS",
        "JVMFLAGS=SKIP\nJVMFLAGS+=' -Dzookeeper.skipACL=no'",
        "JVMFLAGS=SKIP true",
        "JVMFLAGS=SKIP &",
        "echo JVMFLAGS=SKIP",
        "cat <<END\nJVMFLAGS=SKIP\nEND",
        "JVMFLAGS=SKIP\r\n",
        "\u{feff}JVMFLAGS=SKIP",
        "JVMFLAGS=\"SKIP",
        "JAVA_OPTS=SKIP",
        "KAFKA_OPTS=SKIP",
        "JAVA_TOOL_OPTIONS=SKIP",
        "JVMFLAGS=SKIP\n. /etc/site.sh",
        "source /etc/site.sh",
        "eval \"$(site-flags)\"",
        "export $(cat /etc/site)",
        "read JVMFLAGS </etc/site",
        "JVMFLAGS=$(cat /etc/site)",
        "A=`cat /etc/site`\nJVMFLAGS=\"-Xmx1g $A\"",
        "JVMFLAGS=\"$SITE_FLAGS -Xmx1g\"",
        "JVMFLAGS=-D$NAME=true",
        "JVMFLAGS=@/etc/jvm.options",
        "export JDK_JAVA_OPTIONS=@$HOME/jvm.options",
        "JVMFLAGS=-XX:VMOptionsFile=$HOME/jvm.options",
    ] {
        let scripts = [("java.env", script)];
        assert_asks_for_flags(&check(&machine, &scripts, &[]), script);
        let stated = [("SERVER_JVMFLAGS", "-Djute.maxbuffer=2000000")];
        assert_passes(&check(&machine, &scripts, &stated), true, script);
    }
}

/// The scripts for which `is_right` does not hold.
fn find_wrong<'a>(scripts: &[&'a str], is_right: impl Fn(&RunOutput) -> bool) -> Vec<&'a str> {
    let [machine] = machines();
    let is_wrong = |script: &&str| !is_right(&check(&machine, &[("java.env", script)], &[]));
    scripts.iter().copied().filter(is_wrong).collect()
}

#[test]
fn indirect_ways_to_change_a_flag_need_the_variable() {
    let scripts = [
        "JVMFLAGS=($(cat /etc/site))",
        "JVMFLAGS=SKIP\nJVMFLAGS[0]=-Xmx1g",
        "JVMFLAGS=${JVMFLAGS:-`cat /etc/site`}",
        "[ -f /a ] && JVMFLAGS=-Xmx1g\nJVMFLAGS=${JVMFLAGS:-$(cat /etc/site)}",
        "echo \"${JVMFLAGS:=$(cat /etc/site)}\"",
        ": \"${JVMFLAGS=$(cat /etc/site)}\"",
        "[ -f /a ] && $(site-command)",
        "[ -f /a ] && \\. /etc/site.sh",
        "JVMFLAGS=SKIP\nunset $(site-names)",
        "JVMFLAGS=SKIP\nunset 'JVMFLAGS'",
        "JVMFLAGS=SKIP\nprintf -vJVMFLAGS %s -Xmx1g",
        "JVMFLAGS=SKIP\ndeclare -n A=JVMFLAGS\nA=-Xmx1g",
        "JVMFLAGS=SKIP\ntrap 'A=; JVMFLAGS=' RETURN",
        "JVMFLAGS='-Da=b SKIP'\nIFS=,",
        "\"JVMFLAGS=SKIP\"",
        "A='JVMFLAGS=SKIP'\n$A",
        "fi\nJVMFLAGS=SKIP",
        "set -n\nJVMFLAGS=SKIP",
        "readonly JVMFLAGS\nJVMFLAGS=SKIP",
        "(\nJVMFLAGS=SKIP\n)",
        "[ -f /a ] && {\nJVMFLAGS=SKIP\n}",
        "case $A in\ndone)\nJVMFLAGS=SKIP\nesac",
        "for a in $A; do\nJVMFLAGS=SKIP\ndone",
        "if [ -f /a ]; then return; fi\nJVMFLAGS=SKIP",
        "function reset { JVMFLAGS=; }\nJVMFLAGS=SKIP\nreset",
        "A=a\n[ -f /a ] && A=skipACL\nJVMFLAGS=-Dzookeeper.$A=yes",
        "JVMFLAGS=SKIP\n[ -f /a ] && JVMFLAGS=\"$JVMFLAGS -Dzookeeper.skipACL=no\"",
        "JVMFLAGS=SKIP\n[ -f /a ] && JVMFLAGS=${JVMFLAGS}no",
        "JVMFLAGS=\"\\SKIP\"",
        "\\JVMFLAGS=SKIP",
    ];
    let asks = |output: &RunOutput| output.exit_code == 2 && output.stderr.contains("JVMFLAGS");
    assert_eq!(find_wrong(&scripts, asks), [""; 0]);
}

#[test]
fn commands_that_cannot_change_a_flag_leave_it_in_effect() {
    let scripts = [
        "[ -z \"$JAVA_HOME\" ] && export JAVA_HOME=/a\nJVMFLAGS=SKIP",
        "set -eux\n[ -d /a ] || mkdir /a 2>/dev/null\nchown zk /a\ncd .\nJVMFLAGS=SKIP",
        ": \"${ZOO_LOG_DIR:=/a}\"\nunset CDPATH\nread ID </a\nJVMFLAGS=SKIP",
        "for jar in /a/*.jar; do\n CLASSPATH+=:$jar\ndone\nJVMFLAGS=SKIP",
        "case $(uname) in\n Linux) JAVA=/a ;;\n *) JAVA=/b ;;\nesac\nJVMFLAGS=SKIP",
        "if grep -q a /b; then HEAP=1g; else HEAP=2g; fi\nJVMFLAGS=\"-Xmx$HEAP SKIP\"",
        "JVMFLAGS=SKIP\nif [ -f /a ]; then\n JVMFLAGS=\"$JVMFLAGS -XX:+UseG1GC\"\nfi",
        "JVMFLAGS=SKIP\n[ -f /a ] && JVMFLAGS=\"-Xmx1g $JVMFLAGS\"",
        "if [[ -n $A && $B == b ]]; then\n \"$JAVA_HOME\"/bin/java -version\nfi\nJVMFLAGS=SKIP",
        "JVMFLAGS=SKIP\nJVMFLAGS+=' -Xmx1g'",
        "# Windows\r\n\r\nexport JVMFLAGS=\"SKIP -Da=b\"\r\n",
        "\u{feff}#!/bin/sh\nexport \"JVMFLAGS=SKIP\"",
    ];
    let applies =
        |output: &RunOutput| output.exit_code == 0 && output.stderr.contains(ACLS_ARE_OFF);
    assert_eq!(find_wrong(&scripts, applies), [""; 0]);
}

#[test]
fn variable_with_other_flags_does_not_hide_a_required_login() {
    let [machine] = machines();
    let script = "[ -f /a ] && JVMFLAGS=-Dzookeeper.sessionRequireClientSASLAuth=true";
    let scripts = [("java.env", script)];
    assert_asks_for_flags(&check(&machine, &scripts, &[("SERVER_JVMFLAGS", "-Xmx1g")]), script);
    assert_passes(&check(&machine, &scripts, &[("SERVER_JVMFLAGS", "")]), true, script);
}

#[test]
fn plain_assignments_apply_and_harmless_commands_pass() {
    let [machine] = machines();
    for script in [
        "export JVMFLAGS=\" -Xmx1024m -Xms1024m SKIP\" # it's Bitnami's form",
        "A='SKIP'; SERVER_JVMFLAGS=\"${SERVER_JVMFLAGS:-} \\\n ${A}\"\nexport SERVER_JVMFLAGS",
        "ulimit -n 8192\nif [ -z \"$JAVA_HOME\" ]; then\n JAVA_HOME=/a\nfi\nJVMFLAGS=SKIP",
        "DIR=\"$(cd \"$(dirname \"$0\")\"; pwd)\"\nJVMFLAGS=\"SKIP -Xloggc:$DIR/gc-`date +%s`\"",
        "JVMFLAGS=\"SKIP -Xmx${HEAP:-1000}m -Dhost=$(hostname -f)\"\n[ -d /a ] || mkdir /a",
    ] {
        assert_passes(&check(&machine, &[("java.env", script)], &[]), false, script);
    }
    for script in [
        "[ -f /big ] && export JVMFLAGS=\"$JVMFLAGS -Xmx8g\"",
        "JVMFLAGS=\"${JVMFLAGS:--Xmx512m}\"\r\n\r\n",
        "# JVMFLAGS=SKIP\nfor jar in /a/*.jar; do CLASSPATH=$jar:$CLASSPATH; done",
        "export CLIENT_JVMFLAGS=\"$CLIENT_JVMFLAGS $(cat /etc/site)\"",
    ] {
        assert_passes(&check(&machine, &[("zookeeper-env.sh", script)], &[]), true, script);
    }
}

#[test]
fn debians_service_uses_only_its_own_variable_and_script() {
    let [machine] = machines();
    let with_line = |line: &str| {
        check(&machine, &[("environment", &format!("{DEBIAN_ENVIRONMENT}{line}"))], &[])
    };
    assert_passes(&with_line(""), true, "the stock script");
    assert_passes(&with_line("JAVA_OPTS=\"$JAVA_OPTS SKIP\""), false, "JAVA_OPTS");
    assert_passes(&with_line("JVMFLAGS=-Djute.maxbuffer=2000000"), true, "no flag of security");
    assert_asks_for_flags(&with_line("JVMFLAGS=SKIP"), "JVMFLAGS");
    let scripts = [("environment", DEBIAN_ENVIRONMENT), ("java.env", "JVMFLAGS=SKIP")];
    assert_asks_for_flags(&check(&machine, &scripts, &[]), "java.env");
}

#[test]
fn file_of_options_in_the_environment_needs_the_variable() {
    let [machine] = machines();
    for variable in [
        ("JDK_JAVA_OPTIONS", "@jvm.options"),
        ("JAVA_TOOL_OPTIONS", "-XX:VMOptionsFile=jvm.options"),
        ("_JAVA_OPTIONS", "-XX:Flags=.hotspotrc"),
        ("KAFKA_OPTS", "-Xmx1g @jvm.options"),
    ] {
        assert_asks_for_flags(&check(&machine, &[], &[variable]), variable.0);
        let stated = [variable, ("SERVER_JVMFLAGS", "")];
        assert_passes(&check(&machine, &[], &stated), true, variable.0);
    }
    for name in ["SERVER_JVMFLAGS", "JVMFLAGS"] {
        let variables = [("SERVER_JVMFLAGS", ""), (name, "@jvm.options")];
        assert_asks_for_flags(&check(&machine, &[], &variables), name);
    }
}

#[test]
fn copies_of_a_long_variable_are_limited() {
    let [machine] = machines();
    let copies: String = (0..100).map(|index| format!("A{index}=$A\n")).collect();
    let script = format!("A={}\n{copies}JVMFLAGS=$A", "x".repeat(60_000));
    assert_asks_for_flags(&check(&machine, &[("java.env", &script)], &[]), "6 MB of copies");
}

#[test]
fn start_logs_the_origin_of_each_flag_and_that_acls_are_off() {
    let mut machines = machines::<1>();
    machines[0].node.write("java.env", "\nJVMFLAGS=-Dzookeeper.skipACL=yes");
    machines[0].flags = Some("-Dzookeeper.superUser=secret".to_owned());
    run_all(&mut machines, 1);
    let node = &machines[0].node;
    node.wait_for_log(&["skipACL from", "java.env:2", "superUser from SERVER_JVMFLAGS"]);
    node.wait_for_log(&["WARN", ACLS_ARE_OFF]);
    assert!(!node.log().contains("secret"));
}

/// Runs `zookeeper config` with a `java.env`, in which `LOGIN` stands for the flags that require one.
fn convert(machine: &Machine, script: &str) -> RunOutput {
    machine.node.write("java.env", &script.replace("LOGIN", LOGIN));
    machine.run(&["zookeeper", "config"])
}

#[test]
fn doubts_stop_only_a_takeover_and_keep_the_login_and_the_acls() {
    let [mut upgraded] = machines();
    run_all(std::slice::from_mut(&mut upgraded), 1);
    upgraded.node.stop();
    let [fresh] = machines();
    for script in [
        "JVMFLAGS=\"LOGIN $GC_OPTS\"",
        "JVMFLAGS='LOGIN @/etc/jvm.options'",
        "KAFKA_OPTS='LOGIN'",
        "JVMFLAGS=\"-Xmx1g \\\r\n LOGIN\"\r\n",
        "log() {\n echo a\n}\nA=digest\nJVMFLAGS=\"LOGIN -Dzookeeper.enforce.auth.schemes=$A\"",
        "JVMFLAGS='LOGIN'\n[ -f /a ] && JVMFLAGS=-Dzookeeper.enforce.auth.enabled=false",
        "JVMFLAGS=\"LOGIN -Djava.security.krb5.conf=$A -Djute.maxbuffer=$B\"",
        ". /etc/profile\nJVMFLAGS='LOGIN -Dzookeeper.skipACL=yes -Dzookeeper.superUser=a'",
    ] {
        assert_asks_for_flags(&convert(&fresh, script), script);
        assert_asks_for_flags(&check(&fresh, &[], &[]), script);
        let output = convert(&upgraded, script);
        let fields = ["RequiredSchemes", "SuperUsers"].map(|name| output.stdout.contains(name));
        assert_eq!(fields, [true, false], "{script}: {output:#?}");
        assert_passes(&check(&upgraded, &[], &[]), true, script);
    }
    run_all(std::slice::from_mut(&mut upgraded), 1);
    upgraded.node.wait_for_log(&["WARN", "java.env:1: only a shell can tell"]);
    let mut stranger = ZkClient::connect(upgraded.node.addr(Port::ZooKeeper));
    assert_eq!(stranger.call(&Request::Ping), Response::Error(-124));
}

#[test]
fn node_with_data_does_not_guess_the_value_of_a_protection() {
    let [mut machine] = machines();
    run_all(std::slice::from_mut(&mut machine), 1);
    machine.node.stop();
    let overriding = ". /etc/profile\nJVMFLAGS=-Dzookeeper.skipACL=no";
    let scripts = [("environment", "JAVA_OPTS=SKIP"), ("java.env", overriding)];
    assert_passes(&check(&machine, &scripts, &[]), true, overriding);
    machine.node.write("environment", "JAVA_OPTS=-Dzookeeper.ssl.clientAuth=need");
    for script in [
        "[ -f /a ] && JVMFLAGS='LOGIN'",
        "JVMFLAGS=-Dzookeeper.sessionRequireClientSASLAuth=$A",
        ". /etc/profile\nJVMFLAGS=-Dzookeeper.ssl.clientAuth=none",
    ] {
        assert_asks_for_flags(&convert(&machine, script), script);
        assert_asks_for_flags(&check(&machine, &[], &[]), script);
    }
}

#[test]
fn other_empty_variables_count_as_unset() {
    let [machine] = machines();
    let output = check(&machine, &[("java.env", "JVMFLAGS=SKIP")], &[("JVMFLAGS", "")]);
    assert_passes(&output, false, "JVMFLAGS");
    let elsewhere = tempfile::tempdir().unwrap();
    fs::write(elsewhere.path().join("java.env"), "JVMFLAGS=-Dzookeeper.skipACL=yes").unwrap();
    let mut command = zabkeeper_command(&["server", "--check", "--config"]);
    command.arg(&machine.node.config_file).env("ZOOCFGDIR", "").current_dir(&elsewhere);
    assert_passes(&to_run_output(&run_with_input(&mut command, b"")), true, "ZOOCFGDIR");
}

#[test]
fn repeated_flags_and_those_of_the_client_cause_no_doubt() {
    let [machine] = machines();
    let puppet = "JAVA_OPTS=SKIP\nSERVER_JVMFLAGS=$JAVA_OPTS";
    assert_passes(&check(&machine, &[("environment", puppet)], &[]), false, puppet);
    let differing = "JAVA_OPTS=SKIP\nSERVER_JVMFLAGS=-Dzookeeper.skipACL=no\nJVMFLAGS=SKIP";
    assert_asks_for_flags(&check(&machine, &[("environment", differing)], &[]), differing);
    for script in ["CLIENT_JVMFLAGS=\"\nSKIP\n\"", "export CLIENT_JVMFLAGS+=\" \\\n SKIP\" # a"] {
        assert_passes(&check(&machine, &[("java.env", script)], &[]), true, script);
        let script = format!("{script}\nKAFKA_OPTS=SKIP");
        assert_asks_for_flags(&check(&machine, &[("java.env", &script)], &[]), &script);
    }
}

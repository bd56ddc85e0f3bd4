use super::*;
use crate::command_line::Cli;
use clap::{CommandFactory, Parser};

fn words(line: &str) -> Vec<OsString> {
    let words = shlex::split(line).expect("balanced quotes");
    ["zabkeeper".to_owned()].into_iter().chain(words).map(OsString::from).collect()
}

fn translate_line(line: &str) -> Result<Vec<OsString>, Error> {
    translate(&Cli::command(), words(line))
}

fn is_valid(words: Vec<OsString>) -> bool {
    Cli::try_parse_from(words).err().is_none_or(|error| !error.use_stderr())
}

#[test]
fn habits_with_an_exact_equivalent_work() {
    for (typed, meant) in [
        ("--endpoints a:1 get k", "get --endpoints a:1 k"),
        ("--endpoints=a:1 --timeout 1s put k -5", "put --endpoints=a:1 --timeout 1s k -5"),
        ("--endpoints a:1 member list -w table", "member list --endpoints a:1"),
        ("access --endpoints a:1 on", "access on --endpoints a:1"),
        ("--config get get k", "get --config get k"),
        ("-w json get k", "get --output=json k"),
        ("get k --write-out=json", "get k --output=json"),
        ("get k --json", "get k --output=json"),
        ("get k --print-value-only", "get k"),
        ("--command-timeout=5s del k", "del --timeout=5s k"),
        ("endpoint health", "status"),
        ("endpoint status --cluster -w table", "status"),
        ("version", "--version"),
        ("ls -R /", "ls --recursive /"),
        ("create -s /queue/job- x", "create --numbered /queue/job- x"),
        ("delete -v 3 /a", "delete --version 3 /a"),
        ("user get alice", "user show alice"),
        // Values, keys and the arguments of a program stay as they are.
        ("cas k new --value --json --json", "cas k new --value --json --output=json"),
        ("set --json -- k --json", "set --output=json -- k --json"),
        ("--json get version", "get --output=json version"),
        ("--json lock k job -w json --prefix", "lock --output=json k job -w json --prefix"),
    ] {
        assert!(!is_valid(words(typed)), "{typed}");
        assert_eq!(translate_line(typed).unwrap(), words(meant), "{typed}");
        assert!(is_valid(words(meant)), "{meant}");
    }
}

#[test]
fn other_habits_get_a_hint() {
    for (typed, expected) in [
        ("get --prefix app/", "zabkeeper list app --recursive"),
        ("get app --recursive", "zabkeeper list app --recursive"),
        ("--endpoints a:1 get '' --prefix --keys-only", "zabkeeper list app --recursive"),
        ("get a z", "zabkeeper list app --recursive"),
        ("get -w /a", "zabkeeper watch"),
        ("del --prefix app", "zabkeeper delete app --recursive"),
        ("del a z", "delete takes one key"),
        ("deleteall /a", "zabkeeper delete app --recursive"),
        ("rmr /a", "zabkeeper delete app --recursive"),
        ("set motd hello world", "in quotes"),
        ("set -v 3 /a x", "zabkeeper cas"),
        ("set /a x 3", "zabkeeper cas"),
        ("put k v --lease=694d", "--ttl 30s"),
        ("create -e /a x", "zabkeeper register"),
        ("create -s -e /a x", "zabkeeper register"),
        ("create -t 3000 /a x", "--ttl 3000ms"),
        ("stat /a", "--output json"),
        ("getAcl /a", "get KEY --acl"),
        ("setAcl /a", "ZooKeeper client"),
        ("-server zk1:2181 ls /", "--endpoints"),
        ("watch app -- ./reload", "--exec"),
        ("watch --rev=17 app", "--from 16"),
        ("snapshot save today.db", "zabkeeper backup"),
        ("snapshot restore today.db", "zabkeeper restore"),
        ("check zoo.cfg", "zabkeeper zookeeper check zoo.cfg"),
        ("revert zoo.cfg", "zabkeeper zookeeper revert zoo.cfg"),
        ("check perf", "zabkeeper bench"),
        ("get app --rev=17", "--at 17"),
        ("lease grant 60", "--ttl 30s"),
        ("lock mutex", "-- sleep infinity"),
        ("elect --listen app", "zabkeeper watch"),
        ("member add n4 --peer-urls=http://a:2380", "--join"),
    ] {
        assert!(!is_valid(words(typed)), "{typed}");
        let error = translate_line(typed).expect_err(typed);
        assert!(error.to_string().contains(expected), "{typed}: {error}");
        assert_eq!(error.exit_code(), 2);
    }
}

#[test]
fn unknown_mistakes_are_left_to_clap() {
    for line in ["frobnicate --json", "set k --fiel c.toml", "-r delete k", "get k --timeout"] {
        assert_eq!(translate_line(line).unwrap(), words(line));
    }
}

/// Fails if a row names a command that does not exist, or if an earlier row or a real command or
/// option hides it.
#[test]
fn every_row_takes_effect() {
    for (commands, spellings, remedy) in FOREIGN_COMMANDS {
        for command in commands.split('|').map(|name| name.replace(ANY_COMMAND, "get")) {
            for spelling in spellings.split('|') {
                let typed = spelling.replace(EXTRA_ARGUMENT, "a b c").replace(MISSING_PROGRAM, "a");
                let line = format!("{command} {typed}");
                let translated = translate_line(&line).map_err(|error| error.to_string());
                match remedy {
                    HabitAction::Replace(word) => {
                        assert_eq!(translated, Ok(words(&format!("{command} {word}"))), "{line}");
                    }
                    HabitAction::Ignore => assert_eq!(translated, Ok(words(&command)), "{line}"),
                    HabitAction::Hint(hint) => {
                        assert!(translated.is_err_and(|error| error.contains(hint)), "{line}");
                    }
                }
            }
        }
    }
}

#[test]
fn every_hint_names_valid_commands() {
    for (_, _, remedy) in FOREIGN_COMMANDS {
        let HabitAction::Hint(hint) = remedy else { continue };
        let commands: Vec<_> = hint.split('`').skip(1).step_by(2).collect();
        assert!(!commands.is_empty(), "{hint}");
        for command in commands {
            let line = command.strip_prefix("zabkeeper ").expect(command);
            assert!(is_valid(words(line)), "{command}");
        }
    }
}

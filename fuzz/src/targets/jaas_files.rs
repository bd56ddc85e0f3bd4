//! Fuzz target for ZooKeeper's JAAS file.

use zabkeeper_zookeeper::jaas::ServerLogin;

/// The password in the files of the corpus.
const PASSWORD: &str = "hunter2";

/// Parses the input as a file, and then as a password in quotes.
pub fn jaas_files(input: &[u8]) {
    match ServerLogin::parse("jaas", input) {
        Ok(None) => {}
        Ok(Some(login)) => {
            assert!(login.users.is_sorted_by(|a, b| a.0 < b.0));
            assert!(login.kerberos.is_none() || login.users.is_empty());
        }
        Err(error) => {
            let message = error.to_string();
            let line: usize = message.split(':').nth(1).unwrap().parse().unwrap();
            let line_count = input.split(|byte| b"\r\n".contains(byte)).count();
            assert!((1..=line_count).contains(&line) && !message.contains(PASSWORD), "{message}");
        }
    }
    let password = String::from_utf8_lossy(input).replace('$', "");
    let escape = |character: char| match character {
        '"' | '\\' | '\r' | '\n' => format!("\\{:03o}", u32::from(character)),
        _ => character.to_string(),
    };
    let escaped: String = password.chars().map(escape).collect();
    let file = format!("Server {{ a required user_ann=\"{escaped}\"; }};");
    let login = ServerLogin::parse("jaas", file.as_bytes()).unwrap().unwrap();
    assert_eq!(login.users, [("ann".to_owned(), password)]);
}

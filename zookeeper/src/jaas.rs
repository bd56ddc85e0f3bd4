//! The JAAS file, whose section `Server` has ZooKeeper's SASL users or its Kerberos key.
//!
//! Any text in the file may be a password, so errors name lines, but never quote them.

use crate::zoo_cfg::{Diagnostic, Location};
use std::collections::BTreeMap;
use std::fmt;

const SERVER_SECTION: &str = "Server";
const USER_PREFIX: &str = "user_";
const KERBEROS_MODULE_SUFFIX: &str = "Krb5LoginModule";
/// Remains between the sections of concatenated files.
const BYTE_ORDER_MARK: char = '\u{feff}';
const CONTROL_FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// The section `Server`.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServerLogin {
    /// Distinct names with their passwords, sorted. Empty with Kerberos, because ZooKeeper then
    /// accepts no passwords.
    pub users: Vec<(String, String)>,
    /// The options of a `Krb5LoginModule`.
    pub kerberos: Option<KerberosLogin>,
}

/// The server's identity in Kerberos.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KerberosLogin {
    /// The path of the file with its keys.
    pub keytab: String,
    /// Its name, such as `zookeeper/host@REALM`.
    pub principal: String,
}

impl fmt::Debug for ServerLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerLogin")
            .field("users", &self.users.len())
            .field("kerberos", &self.kerberos)
            .finish()
    }
}

impl ServerLogin {
    /// Returns `None` if the file has no section `Server`.
    pub fn parse(file_name: &str, bytes: &[u8]) -> Result<Option<Self>, Diagnostic> {
        let text = encoding_rs::UTF_8.decode(bytes).0.replace("\r\n", "\n").replace('\r', "\n");
        let mut parser = Parser { rest: &text, line: 1, file: Location::file(file_name) };
        let mut login = None;
        loop {
            parser.skip_blanks()?;
            if parser.rest.is_empty() {
                return Ok(login);
            }
            let is_server = parser.word("the name of a section")? == SERVER_SECTION;
            if is_server && login.is_some() {
                return Err(parser.error("this is a second section Server; remove one"));
            }
            let modules = parser.section()?;
            if is_server {
                login = Some(Self::from_modules(&modules)?);
            }
        }
    }

    fn from_modules(modules: &[LoginModule]) -> Result<Self, Diagnostic> {
        if let Some(module) = modules.iter().find(|it| it.class.ends_with(KERBEROS_MODULE_SUFFIX)) {
            let keytab = module.required_option("keyTab")?;
            let typed = keytab.split_once(':').filter(|(it, _)| it.eq_ignore_ascii_case("file"));
            let keytab = typed.map_or(keytab, |(_, path)| path).to_owned();
            let principal = module.required_option("principal")?.to_owned();
            let kerberos = Some(KerberosLogin { keytab, principal });
            return Ok(Self { users: Vec::new(), kerberos });
        }
        let mut users = BTreeMap::new();
        for (key, value) in modules.iter().flat_map(|module| &module.options) {
            if let Some(name) = key.strip_prefix(USER_PREFIX) {
                users.insert(name.to_owned(), value.literal()?.to_owned());
            }
        }
        Ok(Self { users: users.into_iter().collect(), kerberos: None })
    }
}

struct LoginModule {
    class: String,
    options: BTreeMap<String, OptionValue>,
    location: Location,
}

impl LoginModule {
    fn required_option(&self, key: &str) -> Result<&str, Diagnostic> {
        match self.options.get(key) {
            Some(value) if !value.text.is_empty() => value.literal(),
            _ => Err(self.location.diagnostic(format!("add the option {key} to this module"))),
        }
    }
}

struct OptionValue {
    text: String,
    location: Location,
}

impl OptionValue {
    /// Java replaces `${NAME}`. Taken literally, it would be a password that anybody can guess.
    fn literal(&self) -> Result<&str, Diagnostic> {
        if self.text.split_once("${").is_some_and(|(_, rest)| rest.contains('}')) {
            let text = "Java's properties are not expanded here; write the value itself";
            return Err(self.location.diagnostic(text));
        }
        Ok(&self.text)
    }
}

struct Parser<'a> {
    rest: &'a str,
    line: usize,
    file: Location,
}

impl<'a> Parser<'a> {
    fn section(&mut self) -> Result<Vec<LoginModule>, Diagnostic> {
        self.require('{', "{ after the name of a section")?;
        let mut modules = Vec::new();
        while !self.accept('}')? {
            modules.push(self.module()?);
        }
        self.require(';', "; after the } of a section")?;
        Ok(modules)
    }

    fn module(&mut self) -> Result<LoginModule, Diagnostic> {
        const FLAG: &str = "required, requisite, sufficient or optional after a module's class";
        let class = self.word("the class of a login module, or }")?;
        let location = self.location();
        if !CONTROL_FLAGS.contains(&self.word(FLAG)?.to_ascii_lowercase().as_str()) {
            return Err(self.expected(FLAG));
        }
        let mut options = BTreeMap::new();
        while !self.accept(';')? {
            let key = self.word("an option, or ; after the last one")?;
            self.require('=', "= after the name of an option")?;
            let text = self.word("a value in double quotes")?;
            options.insert(key, OptionValue { text, location: self.location() });
        }
        Ok(LoginModule { class, options, location })
    }

    /// Text with or without quotes.
    fn word(&mut self, description: &str) -> Result<String, Diagnostic> {
        if self.accept('"')? {
            return self.quoted();
        }
        let is_end = |&(index, character): &(usize, char)| {
            is_blank(character)
                || "{};=\"'#".contains(character)
                || ["//", "/*"].iter().any(|comment| self.rest[index..].starts_with(comment))
        };
        match self.rest.char_indices().find(is_end).map_or(self.rest.len(), |(index, _)| index) {
            0 => Err(self.expected(description)),
            length => Ok(self.advance(length).to_owned()),
        }
    }

    fn quoted(&mut self) -> Result<String, Diagnostic> {
        let unclosed = self.expected("a closing quote in this line");
        let mut text = String::new();
        loop {
            let character = match self.next_char() {
                Some('"') => return Ok(text),
                Some('\\') => self.escaped(),
                other => other.filter(|character| *character != '\n'),
            };
            let Some(character) = character else { return Err(unclosed) };
            text.push(character);
        }
    }

    /// The escapes of Java's `StreamTokenizer`, which has no `\u`.
    fn escaped(&mut self) -> Option<char> {
        let max_digits = if self.rest.starts_with(['0', '1', '2', '3']) { 3 } else { 2 };
        let is_octal = |byte: &u8| matches!(byte, b'0'..=b'7');
        let digits = self.rest.bytes().take(max_digits).take_while(is_octal).count();
        if digits > 0 {
            return u8::from_str_radix(self.advance(digits), 8).ok().map(char::from);
        }
        Some(match self.next_char()? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            other => other,
        })
    }

    fn accept(&mut self, symbol: char) -> Result<bool, Diagnostic> {
        self.skip_blanks()?;
        let is_next = self.rest.starts_with(symbol);
        if is_next {
            self.next_char();
        }
        Ok(is_next)
    }

    fn require(&mut self, symbol: char, description: &str) -> Result<(), Diagnostic> {
        if self.accept(symbol)? { Ok(()) } else { Err(self.expected(description)) }
    }

    /// Also skips comments.
    fn skip_blanks(&mut self) -> Result<(), Diagnostic> {
        loop {
            let length = if self.rest.starts_with(is_blank) {
                1
            } else if self.rest.starts_with(BYTE_ORDER_MARK) {
                BYTE_ORDER_MARK.len_utf8()
            } else if self.rest.starts_with("//") {
                self.rest.find('\n').unwrap_or(self.rest.len())
            } else if let Some(comment) = self.rest.strip_prefix("/*") {
                let end = comment.find("*/");
                end.ok_or_else(|| self.expected("*/ at the end of this comment"))? + "/**/".len()
            } else {
                return Ok(());
            };
            self.advance(length);
        }
    }

    fn next_char(&mut self) -> Option<char> {
        let character = self.rest.chars().next()?;
        self.advance(character.len_utf8());
        Some(character)
    }

    fn advance(&mut self, bytes: usize) -> &'a str {
        let (text, rest) = self.rest.split_at(bytes);
        self.line += text.matches('\n').count();
        self.rest = rest;
        text
    }

    fn location(&self) -> Location {
        self.file.at_line(self.line)
    }

    fn error(&self, text: &str) -> Diagnostic {
        self.location().diagnostic(text)
    }

    fn expected(&self, description: &str) -> Diagnostic {
        self.error(&format!("expected {description}"))
    }
}

const fn is_blank(character: char) -> bool {
    character <= ' '
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Option<ServerLogin>, Diagnostic> {
        ServerLogin::parse("jaas", text.as_bytes())
    }

    #[test]
    fn only_the_section_server_supplies_users() {
        let text = r#"/* Server { a required user_no=1; }; */
            QuorumServer { a.B required user_peer="${x}"; };
            Server {
                a.DigestLoginModule REQUIRED // user_no="1"
                    user_ann="old" user_bob = secret/**/ username=other
                    "user_c d"="/*;}//ä\"\\\t\101\477\u";
                a.Other optional user_ann="$new{}";
            };"#;
        let login = parse(&format!("\u{feff}{text}")).unwrap().unwrap();
        let users = [("ann", "$new{}"), ("bob", "secret"), ("c d", "/*;}//ä\"\\\tA'7u")];
        assert_eq!(login.users, users.map(|(name, password)| (name.into(), password.into())));
        assert_eq!(format!("{login:?}"), "ServerLogin { users: 3, kerberos: None }");
        assert_eq!(parse("server { a required user_a=b; };"), Ok(None));
        assert_eq!(parse("// nothing"), Ok(None));
    }

    #[test]
    fn kerberos_turns_passwords_off() {
        let text = "Server { a required user_a=b; sun.Krb5LoginModule required useKeyTab=true \
                    keyTab=\"file:/etc/zk.keytab\" principal=zk/host@REALM; };";
        let login = parse(text).unwrap().unwrap();
        let KerberosLogin { keytab, principal } = login.kerberos.unwrap();
        assert_eq!([keytab, principal], ["/etc/zk.keytab", "zk/host@REALM"]);
        assert!(login.users.is_empty());
    }

    #[test]
    fn an_error_names_the_line_without_quoting_it() {
        for (line, cause) in [
            ("a required user_a=\"secret\n\"; };", "closing quote"),
            ("a required user_a='secret'; };", "double quotes"),
            ("a required user_a=my secret; };", "expected ="),
            ("a required user_a=secret };", "; after the last"),
            ("a required #user_a=secret; };", "an option"),
            ("a required user_a=secret; }", "; after the }"),
            ("a required user_a=\"${secret}\"; };", "not expanded"),
            ("a secret; };", "requisite"),
            ("/* secret\n", "*/"),
            ("}; Server { };", "second section"),
            ("Krb5LoginModule required principal=secret; };", "keyTab"),
            ("Krb5LoginModule required keyTab=secret; };", "principal"),
        ] {
            let error = parse(&format!("Server /*\r\n*/ {{ //\r{line}")).unwrap_err().to_string();
            assert!(error.starts_with("jaas:3: ") && error.contains(cause), "{line}: {error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn concatenated_files_from_windows_give_the_same_users() {
        let text = "\u{feff}Client { M required; };\r\n\
                    \u{feff}Server { M required user_a=\"ä\"; };\r\n";
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), &utf16] {
            let login = ServerLogin::parse("jaas", bytes).unwrap().unwrap();
            assert_eq!(login.users, [("a".to_owned(), "ä".to_owned())]);
        }
    }
}

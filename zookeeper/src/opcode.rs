//! The types of requests.

macro_rules! opcodes {
    ($($variant:ident = $code:literal, $name:literal, $abbreviation:literal;)*) => {
        /// The type of a request. [`Self::CreateSession`] stands for the handshake.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        #[allow(missing_docs, reason = "ZooKeeper defines the opcodes")]
        pub enum Opcode {
            $($variant,)*
        }

        impl Opcode {
            /// All opcodes, in the order of [`Self::index`].
            pub const ALL: [Self; [$($code),*].len()] = [$(Self::$variant),*];

            /// The opcode with this number.
            pub const fn from_code(code: i32) -> Option<Self> {
                match code {
                    $($code => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// The number in the header of a request.
            pub const fn code(self) -> i32 {
                match self {
                    $(Self::$variant => $code,)*
                }
            }

            /// ZooKeeper's name of the operation, such as `getData`.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// The name in the field `lop` of the four-letter word `cons`, such as `GETD`.
            pub const fn abbreviation(self) -> &'static str {
                match self {
                    $(Self::$variant => $abbreviation,)*
                }
            }
        }
    };
}

opcodes! {
    Create = 1, "create", "CREA";
    Delete = 2, "delete", "DELE";
    Exists = 3, "exists", "EXIS";
    GetData = 4, "getData", "GETD";
    SetData = 5, "setData", "SETD";
    GetAcl = 6, "getACL", "GETA";
    SetAcl = 7, "setACL", "SETA";
    GetChildren = 8, "getChildren", "GETC";
    Sync = 9, "sync", "SYNC";
    Ping = 11, "ping", "PING";
    GetChildren2 = 12, "getChildren2", "GETC";
    Check = 13, "check", "CHEC";
    Multi = 14, "multi", "MULT";
    Create2 = 15, "create2", "CREA";
    Reconfig = 16, "reconfig", "RECO";
    CheckWatches = 17, "checkWatches", "CHKW";
    RemoveWatches = 18, "removeWatches", "REMW";
    CreateContainer = 19, "createContainer", "CREA";
    CreateTtl = 21, "createTTL", "CREA";
    MultiRead = 22, "multiRead", "MLTR";
    Auth = 100, "auth", "NA";
    SetWatches = 101, "setWatches", "SETW";
    Sasl = 102, "sasl", "NA";
    GetEphemerals = 103, "getEphemerals", "GETE";
    GetAllChildrenNumber = 104, "getAllChildrenNumber", "GETACN";
    SetWatches2 = 105, "setWatches2", "STW2";
    AddWatch = 106, "addWatch", "ADDW";
    WhoAmI = 107, "whoAmI", "HOMI";
    CreateSession = -10, "createSession", "SESS";
    CloseSession = -11, "closeSession", "CLOS";
}

impl Opcode {
    /// The position in [`Self::ALL`], for tables of counters.
    pub const fn index(self) -> usize {
        self as usize
    }

    /// True if a well-formed request of this type is written to the log.
    pub const fn is_write(self) -> bool {
        self.is_create()
            || matches!(self, Self::Delete | Self::SetData | Self::SetAcl | Self::Multi)
            || matches!(self, Self::CreateSession | Self::CloseSession)
    }

    pub(crate) const fn is_create(self) -> bool {
        matches!(self, Self::Create | Self::Create2 | Self::CreateContainer | Self::CreateTtl)
    }
}

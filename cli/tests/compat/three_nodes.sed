# Here the example is a module, and not the root of a crate.
s/^use crate::/use super::/
s/^    use crate::/    use super::super::/

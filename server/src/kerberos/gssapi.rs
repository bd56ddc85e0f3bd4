//! A safe interface to the acceptor's side of MIT's GSS-API library (RFC 2744).
//!
//! The library is loaded at its first use, so that only nodes with Kerberos need it. Its functions
//! do not keep their input buffers, and each handle that they return has one owner here.

#![allow(unsafe_code, reason = "the library has a C interface")]

use libloading::Library;
use std::error::Error;
use std::ffi::{CStr, c_char, c_int, c_void};
use std::marker::PhantomData;
use std::ptr::{null, null_mut};
use std::slice;
use std::sync::LazyLock;

const LIBRARY_NAME: &str = "libgssapi_krb5.so.2";
const GSS_S_COMPLETE: u32 = 0;
const GSS_C_INDEFINITE: u32 = u32::MAX;
const GSS_C_ACCEPT: c_int = 2;
const GSS_C_GSS_CODE: c_int = 1;
const GSS_C_MECH_CODE: c_int = 2;
/// 1.2.840.113554.1.2.2
const KRB5_MECHANISM: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
/// 1.2.840.113554.1.2.2.1
const KRB5_PRINCIPAL_NAME: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01";
/// A message can quote names from the client's token.
const MAX_MESSAGE_CHARS: usize = 400;

type RawHandle = *mut c_void;
type ReleaseFunction = unsafe extern "C" fn(minor: &mut u32, handle: &mut RawHandle) -> u32;

/// `gss_buffer_desc`
#[repr(C)]
struct Buffer<'a> {
    length: usize,
    value: *const u8,
    bytes: PhantomData<&'a [u8]>,
}

impl<'a> Buffer<'a> {
    const fn new(bytes: &'a [u8]) -> Self {
        Self { length: bytes.len(), value: bytes.as_ptr(), bytes: PhantomData }
    }
}

/// `gss_OID_desc`
#[repr(C)]
struct Oid {
    length: u32,
    elements: *const u8,
}

impl Oid {
    const fn new(bytes: &'static [u8]) -> Self {
        Self { length: bytes.len() as u32, elements: bytes.as_ptr() }
    }
}

/// `gss_OID_set_desc`
#[repr(C)]
struct OidSet<'a> {
    count: usize,
    elements: &'a Oid,
}

/// `gss_key_value_element_desc`
#[repr(C)]
struct KeyValue {
    key: *const c_char,
    value: *const c_char,
}

/// `gss_key_value_set_desc`
#[repr(C)]
struct KeyValueSet<'a> {
    count: u32,
    elements: &'a KeyValue,
}

/// The functions of `gssapi.h` and `gssapi_ext.h`. Parameters that are raw pointers, other than
/// handles, are optional.
struct Functions {
    import_name: unsafe extern "C" fn(
        minor: &mut u32,
        text: &Buffer<'_>,
        name_type: &Oid,
        name: &mut RawHandle,
    ) -> u32,
    display_name: unsafe extern "C" fn(
        minor: &mut u32,
        name: RawHandle,
        text: &mut Buffer<'_>,
        name_type: *mut c_void,
    ) -> u32,
    acquire_cred_from: unsafe extern "C" fn(
        minor: &mut u32,
        name: RawHandle,
        seconds: u32,
        mechanisms: &OidSet<'_>,
        usage: c_int,
        store: &KeyValueSet<'_>,
        credential: &mut RawHandle,
        actual_mechanisms: *mut c_void,
        actual_seconds: *mut u32,
    ) -> u32,
    inquire_cred: unsafe extern "C" fn(
        minor: &mut u32,
        credential: RawHandle,
        name: &mut RawHandle,
        seconds: *mut u32,
        usage: *mut c_int,
        mechanisms: *mut c_void,
    ) -> u32,
    inquire_context: unsafe extern "C" fn(
        minor: &mut u32,
        context: RawHandle,
        client: *mut RawHandle,
        service: &mut RawHandle,
        seconds: *mut u32,
        mechanism: *mut c_void,
        flags: *mut u32,
        is_initiator: *mut c_int,
        is_open: *mut c_int,
    ) -> u32,
    accept_sec_context: unsafe extern "C" fn(
        minor: &mut u32,
        context: &mut RawHandle,
        credential: RawHandle,
        input: &Buffer<'_>,
        channel_bindings: *const c_void,
        client: &mut RawHandle,
        mechanism: *mut c_void,
        output: &mut Buffer<'_>,
        flags: *mut u32,
        seconds: *mut u32,
        delegated_credential: *mut RawHandle,
    ) -> u32,
    wrap: unsafe extern "C" fn(
        minor: &mut u32,
        context: RawHandle,
        encrypts: c_int,
        qop: u32,
        input: &Buffer<'_>,
        is_encrypted: *mut c_int,
        output: &mut Buffer<'_>,
    ) -> u32,
    unwrap: unsafe extern "C" fn(
        minor: &mut u32,
        context: RawHandle,
        input: &Buffer<'_>,
        output: &mut Buffer<'_>,
        is_encrypted: *mut c_int,
        qop: *mut u32,
    ) -> u32,
    display_status: unsafe extern "C" fn(
        minor: &mut u32,
        status: u32,
        status_type: c_int,
        mechanism: *const Oid,
        message_context: &mut u32,
        text: &mut Buffer<'_>,
    ) -> u32,
    delete_sec_context:
        unsafe extern "C" fn(minor: &mut u32, context: &mut RawHandle, output: *mut c_void) -> u32,
    release_buffer: unsafe extern "C" fn(minor: &mut u32, buffer: &mut Buffer<'_>) -> u32,
    release_name: ReleaseFunction,
    release_cred: ReleaseFunction,
    _library: Library,
}

impl Functions {
    fn get() -> Result<&'static Self, String> {
        static LOADED: LazyLock<Result<Functions, libloading::Error>> =
            LazyLock::new(Functions::load);
        // The library would bring a second C library into the process, and crash it.
        if cfg!(target_feature = "crt-static") {
            return Err("the static binary cannot load Kerberos; use the ordinary binary".into());
        }
        LOADED.as_ref().map_err(describe_load_error)
    }

    fn load() -> Result<Self, libloading::Error> {
        // SAFETY: The library may be loaded on any thread. The fields have the types of its headers,
        // and `_library` keeps the functions in memory.
        unsafe {
            let library = Library::new(LIBRARY_NAME)?;
            Ok(Self {
                import_name: *library.get(b"gss_import_name")?,
                display_name: *library.get(b"gss_display_name")?,
                acquire_cred_from: *library.get(b"gss_acquire_cred_from")?,
                inquire_cred: *library.get(b"gss_inquire_cred")?,
                inquire_context: *library.get(b"gss_inquire_context")?,
                accept_sec_context: *library.get(b"gss_accept_sec_context")?,
                wrap: *library.get(b"gss_wrap")?,
                unwrap: *library.get(b"gss_unwrap")?,
                display_status: *library.get(b"gss_display_status")?,
                delete_sec_context: *library.get(b"gss_delete_sec_context")?,
                release_buffer: *library.get(b"gss_release_buffer")?,
                release_name: *library.get(b"gss_release_name")?,
                release_cred: *library.get(b"gss_release_cred")?,
                _library: library,
            })
        }
    }

    /// Passes the minor status to `function`. Anything but complete success is an error.
    fn call(&'static self, function: impl FnOnce(&mut u32) -> u32) -> Result<(), String> {
        let mut minor = 0;
        let major = function(&mut minor);
        if major == GSS_S_COMPLETE {
            return Ok(());
        }
        let mut text = self.describe(major, GSS_C_GSS_CODE);
        if minor != 0 {
            text = format!("{text} ({})", self.describe(minor, GSS_C_MECH_CODE));
        }
        Err(text)
    }

    fn describe(&'static self, status: u32, status_type: c_int) -> String {
        let mut text = OwnedBuffer::new(self);
        // SAFETY: All numbers are valid input. After a failure, the buffer stays empty.
        unsafe {
            (self.display_status)(&mut 0, status, status_type, null(), &mut 0, &mut text.raw)
        };
        let text = String::from_utf8_lossy(text.bytes());
        text.chars().filter(|it| !it.is_control()).take(MAX_MESSAGE_CHARS).collect()
    }

    /// `name` must not be a credential.
    fn name_to_string(&'static self, name: &OwnedHandle) -> Result<String, String> {
        let mut text = OwnedBuffer::new(self);
        // SAFETY: The handle is a live name, or null, which the library refuses.
        self.call(|minor| unsafe {
            (self.display_name)(minor, name.raw, &mut text.raw, null_mut())
        })?;
        String::from_utf8(text.bytes().to_vec()).map_err(|_| "the principal is not in UTF-8".into())
    }
}

fn describe_load_error(error: &libloading::Error) -> String {
    // Only the error's source names the missing file or function.
    let cause = error.source().unwrap_or(error);
    format!("{cause}; install the package libgssapi-krb5-2 or krb5-libs")
}

/// A buffer that the library fills.
struct OwnedBuffer {
    raw: Buffer<'static>,
    gss: &'static Functions,
}

impl OwnedBuffer {
    const fn new(gss: &'static Functions) -> Self {
        Self { raw: Buffer { length: 0, value: null(), bytes: PhantomData }, gss }
    }

    const fn bytes(&self) -> &[u8] {
        if self.raw.value.is_null() {
            return &[];
        }
        // SAFETY: The library has allocated this many bytes, which only `drop` releases.
        unsafe { slice::from_raw_parts(self.raw.value, self.raw.length) }
    }
}

impl Drop for OwnedBuffer {
    fn drop(&mut self) {
        // SAFETY: The buffer is empty, or the library has allocated it.
        unsafe { (self.gss.release_buffer)(&mut 0, &mut self.raw) };
    }
}

/// A name or a credential.
struct OwnedHandle {
    raw: RawHandle,
    release: ReleaseFunction,
}

impl OwnedHandle {
    const fn new(release: ReleaseFunction) -> Self {
        Self { raw: null_mut(), release }
    }
}

impl Drop for OwnedHandle {
    fn drop(&mut self) {
        if !self.raw.is_null() {
            // SAFETY: The library has created the handle, and `release` is the function for its kind.
            unsafe { (self.release)(&mut 0, &mut self.raw) };
        }
    }
}

/// The keys of one service.
pub(super) struct Credential {
    handle: OwnedHandle,
    gss: &'static Functions,
}

/// The result of a valid first token.
pub(super) struct AcceptedTicket {
    pub(super) context: SecurityContext,
    pub(super) client_principal: String,
    /// Empty unless the client has asked for mutual authentication.
    pub(super) reply_token: Vec<u8>,
}

impl Credential {
    /// Without `principal`, the credential accepts tickets for all services in the keytab.
    pub(super) fn acquire(keytab: &CStr, principal: Option<&str>) -> Result<Self, String> {
        let gss = Functions::get()?;
        let mut name = OwnedHandle::new(gss.release_name);
        if let Some(principal) = principal {
            let (text, name_type) =
                (Buffer::new(principal.as_bytes()), Oid::new(KRB5_PRINCIPAL_NAME));
            // SAFETY: All pointers are valid during the call.
            gss.call(|minor| unsafe {
                (gss.import_name)(minor, &text, &name_type, &mut name.raw)
            })?;
        }

        let mechanisms = OidSet { count: 1, elements: &Oid::new(KRB5_MECHANISM) };
        let entry = KeyValue { key: c"keytab".as_ptr(), value: keytab.as_ptr() };
        let store = KeyValueSet { count: 1, elements: &entry };
        let mut handle = OwnedHandle::new(gss.release_cred);
        // SAFETY: The name is live or null, each set has one element, and the strings end with NUL.
        gss.call(|minor| unsafe {
            (gss.acquire_cred_from)(
                minor,
                name.raw,
                GSS_C_INDEFINITE,
                &mechanisms,
                GSS_C_ACCEPT,
                &store,
                &mut handle.raw,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok(Self { handle, gss })
    }

    /// The service's principal, with the default realm if it was given without one.
    pub(super) fn principal(&self) -> Result<String, String> {
        let Self { handle, gss } = self;
        let mut name = OwnedHandle::new(gss.release_name);
        // SAFETY: The credential is live.
        gss.call(|minor| unsafe {
            (gss.inquire_cred)(minor, handle.raw, &mut name.raw, null_mut(), null_mut(), null_mut())
        })?;
        gss.name_to_string(&name)
    }

    /// Kerberos needs only one token, so a request to continue is an error.
    pub(super) fn accept(&self, token: &[u8]) -> Result<AcceptedTicket, String> {
        let gss = self.gss;
        let mut context = SecurityContext { raw: null_mut(), gss };
        let mut client = OwnedHandle::new(gss.release_name);
        let mut output = OwnedBuffer::new(gss);
        // SAFETY: The credential is live, and the new context does not refer to it.
        gss.call(|minor| unsafe {
            (gss.accept_sec_context)(
                minor,
                &mut context.raw,
                self.handle.raw,
                &Buffer::new(token),
                null(),
                &mut client.raw,
                null_mut(),
                &mut output.raw,
                null_mut(),
                null_mut(),
                null_mut(),
            )
        })?;
        let client_principal = gss.name_to_string(&client)?;
        Ok(AcceptedTicket { context, client_principal, reply_token: output.bytes().to_vec() })
    }
}

/// The key that the service shares with one client.
pub(super) struct SecurityContext {
    raw: RawHandle,
    gss: &'static Functions,
}

// SAFETY: Any thread may use a context, provided that only one does at a time.
unsafe impl Send for SecurityContext {}

impl SecurityContext {
    /// The principal whose key has decrypted the ticket.
    pub(super) fn service_principal(&self) -> Result<String, String> {
        let gss = self.gss;
        let mut name = OwnedHandle::new(gss.release_name);
        // SAFETY: The context is established.
        gss.call(|minor| unsafe {
            (gss.inquire_context)(
                minor,
                self.raw,
                null_mut(),
                &mut name.raw,
                null_mut(),
                null_mut(),
                null_mut(),
                null_mut(),
                null_mut(),
            )
        })?;
        gss.name_to_string(&name)
    }

    /// Signs a message, without encrypting it.
    pub(super) fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, String> {
        let input = Buffer::new(message);
        let mut output = OwnedBuffer::new(self.gss);
        // SAFETY: The context is established.
        self.gss.call(|minor| unsafe {
            (self.gss.wrap)(minor, self.raw, 0, 0, &input, null_mut(), &mut output.raw)
        })?;
        Ok(output.bytes().to_vec())
    }

    /// Verifies a token of the client, and returns its message.
    pub(super) fn unwrap(&mut self, mut token: Vec<u8>) -> Result<Vec<u8>, String> {
        let input = Buffer { length: token.len(), value: token.as_mut_ptr(), bytes: PhantomData };
        let mut output = OwnedBuffer::new(self.gss);
        // SAFETY: The context is established. The token is writable, since the library may rotate it
        // in place.
        self.gss.call(|minor| unsafe {
            (self.gss.unwrap)(minor, self.raw, &input, &mut output.raw, null_mut(), null_mut())
        })?;
        Ok(output.bytes().to_vec())
    }
}

impl Drop for SecurityContext {
    fn drop(&mut self) {
        if !self.raw.is_null() {
            // SAFETY: The library has created the context, and nothing else refers to it.
            unsafe { (self.gss.delete_sec_context)(&mut 0, &mut self.raw, null_mut()) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_error_names_the_missing_file() {
        // SAFETY: The file does not exist, so no code is run.
        let error = unsafe { Library::new("libmissing.so.2") }.unwrap_err();
        let text = describe_load_error(&error);
        assert!(text.starts_with("libmissing.so.2: "), "{text}");
    }
}

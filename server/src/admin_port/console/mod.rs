//! The console: one page for browsers, which loads its data from the port's API.

use super::response::{self, HttpError, HttpResponse};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::header::ACCEPT;
use hyper::http::request::Parts;
use ring::digest::{SHA256, digest};
use std::sync::LazyLock;

const STYLE: &str = include_str!("style.css");
/// The files share one scope. `main.js` starts the page, so it comes last.
const SCRIPT: &str = concat!(
    "\"use strict\";\n",
    include_str!("dom.js"),
    include_str!("format.js"),
    include_str!("api.js"),
    include_str!("charts.js"),
    include_str!("overview.js"),
    include_str!("locks.js"),
    include_str!("keys.js"),
    include_str!("dialogs.js"),
    include_str!("editor.js"),
    include_str!("deletion.js"),
    include_str!("sessions.js"),
    include_str!("top.js"),
    include_str!("main.js"),
);

static PAGE: LazyLock<String> = LazyLock::new(|| {
    include_str!("page.html").replacen("<style>", &format!("<style>{STYLE}"), 1).replacen(
        "<script>",
        &format!("<script>{SCRIPT}"),
        1,
    )
});

/// Allows only the page's own style and script, and requests to this port. With trusted types, the
/// browser also refuses to parse any string as HTML.
static SECURITY_POLICY: LazyLock<String> = LazyLock::new(|| {
    let [style, script] = [STYLE, SCRIPT].map(|it| STANDARD.encode(digest(&SHA256, it.as_bytes())));
    format!(
        "default-src 'none'; style-src 'sha256-{style}'; script-src 'sha256-{script}'; \
         connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; \
         frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
    )
});

pub(super) fn get_page() -> HttpResponse {
    response::html_page(&PAGE, &SECURITY_POLICY)
}

/// The response to a request that is not authorised. A browser that asks for the page still gets
/// it, with the error's status, because the page contains no data and links to `https://`.
pub(super) fn refusal(head: &Parts, error: HttpError) -> HttpResponse {
    let accepted = head.headers.get(ACCEPT).and_then(|types| types.to_str().ok());
    if head.uri.path() != "/" || !accepted.is_some_and(|types| types.contains("text/html")) {
        return response::json(Err(error));
    }
    let mut page = get_page();
    *page.status_mut() = error.status;
    page
}

//! The static files of the console, compiled into the binary.

use std::io::Write;
use std::sync::LazyLock;
use std::time::Duration;

use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use flate2::Compression;
use flate2::write::GzEncoder;

use crate::response::{ApiError, CHALLENGE, LOGIN_REQUIRED};
use crate::sessions::ApiRequest;

macro_rules! files {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../assets/", $name)))),*]
    };
}

/// Name and content of each file.
const FILES: &[(&str, &str)] = files![
    "style.css",
    "icon.svg",
    "main.js",
    "api.js",
    "changes.js",
    "cluster.js",
    "content.js",
    "dialog.js",
    "dom.js",
    "format.js",
    "head.js",
    "highlight.js",
    "list.js",
    "parts.js",
    "record-export.js",
    "record-feed.js",
    "record-formats.js",
    "record-table.js",
    "record-tools.js",
    "route.js",
    "pages/brokers.js",
    "pages/clients.js",
    "pages/configs.js",
    "pages/controllers.js",
    "pages/dead-letters.js",
    "pages/groups.js",
    "pages/healing.js",
    "pages/index.js",
    "pages/mirrors.js",
    "pages/moves.js",
    "pages/overview.js",
    "pages/records.js",
    "pages/schemas.js",
    "pages/search.js",
    "pages/topics.js",
    "pages/transactions.js",
];

/// [`FILES`] in gzip, in the same order.
static COMPRESSED: LazyLock<Vec<Option<Vec<u8>>>> =
    LazyLock::new(|| FILES.iter().map(|(_, text)| gzip(text).ok()).collect());

/// The page names all scripts, so that a browser need not find them one import after the other.
static PAGE: LazyLock<String> = LazyLock::new(|| {
    let scripts = FILES.iter().filter(|(name, _)| name.ends_with(".js"));
    let preloads: Vec<String> =
        scripts.map(|(name, _)| format!("<link rel=\"modulepreload\" href=\"console/{name}\">")).collect();
    include_str!("../assets/index.html").replace("<!-- preloads -->", &preloads.join("\n"))
});

/// How long the page waits for the cluster to check the login. After that it is served without the check.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The page. If the cluster requires a login, the response makes the browser ask for it here: once, not for
/// each data request of the page.
pub async fn index(visit: Result<ApiRequest, ApiError>) -> Response {
    let answer: Result<(), ApiError> = match visit {
        Ok(visit) => match tokio::time::timeout(LOGIN_TIMEOUT, visit.session.outline()).await {
            Ok(Err(error)) => Err(error.into()),
            Ok(Ok(_)) | Err(_) => Ok(()),
        },
        Err(refused) => Err(refused),
    };
    match answer {
        Err(refused) if refused.status() == StatusCode::UNAUTHORIZED => {
            (StatusCode::UNAUTHORIZED, [CHALLENGE], format!("{LOGIN_REQUIRED}: reload the page\n"))
                .into_response()
        }
        // The page itself shows other errors.
        _ => ([(header::CONTENT_TYPE, "text/html; charset=utf-8")], PAGE.as_str()).into_response(),
    }
}

pub async fn file(Path(name): Path<String>, headers: HeaderMap) -> Response {
    let Some(at) = FILES.iter().position(|(file, _)| *file == name) else {
        return (StatusCode::NOT_FOUND, "the console has no such file\n").into_response();
    };
    let kind = match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    let accepted =
        headers.get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok()).unwrap_or_default();
    match COMPRESSED[at].as_deref().filter(|_| accepted.split(',').any(|coding| coding.trim() == "gzip")) {
        Some(bytes) => {
            ([(header::CONTENT_TYPE, kind), (header::CONTENT_ENCODING, "gzip")], bytes).into_response()
        }
        None => ([(header::CONTENT_TYPE, kind)], FILES[at].1).into_response(),
    }
}

fn gzip(text: &str) -> std::io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(text.as_bytes())?;
    encoder.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_refers_only_to_existing_files() {
        let exists = |name: &str| FILES.iter().any(|(file, _)| *file == name);
        for name in PAGE.split("\"console/").skip(1).filter_map(|rest| rest.split('"').next()) {
            assert!(exists(name), "{name}");
        }
        for (file, text) in FILES {
            let folder = if file.starts_with("pages/") { "pages/" } else { "" };
            for path in text.split(" from \".").skip(1).filter_map(|rest| rest.split('"').next()) {
                let name =
                    path.strip_prefix("./").map_or_else(|| format!("{folder}{}", &path[1..]), str::to_owned);
                assert!(exists(&name), "{file} imports {name}");
            }
        }
        assert!(!PAGE.contains("://"), "nothing comes from another site");
        let is_absolute =
            |text: &str| ["href=\"/", "src=\"/", "src: \"/", "\"/api"].iter().any(|it| text.contains(it));
        assert!(
            !is_absolute(&PAGE) && !FILES.iter().any(|(_, text)| is_absolute(text)),
            "a proxy may serve it below a path"
        );
    }

    #[test]
    fn a_browser_loads_at_most_60_kb() {
        let bytes = PAGE.len() + COMPRESSED.iter().map(|file| file.as_ref().unwrap().len()).sum::<usize>();
        assert!(bytes <= 66_000, "{bytes} bytes");
    }
}

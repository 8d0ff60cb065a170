//! The admin UI: a page, its script and its style, as `ui/` builds them into `crates/server/assets`.
//!
//! Script and style URLs contain a content hash, so browsers may cache them forever. The page
//! displays stored keys and values, so its content security policy allows only this origin and no
//! inline scripts.

use std::sync::LazyLock;

use axum::extract::Path;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse, Redirect, Response};
use http::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, IF_NONE_MATCH,
    REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
};
use sha2::{Digest, Sha256};

use super::api::Api;
use super::problem::unknown_path;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
     img-src 'self' data:; base-uri 'none'; frame-ancestors 'none'; form-action 'self'";

/// A file as it is served.
struct File {
    name: String,
    media_type: &'static str,
    content: String,
    etag: String,
    /// Its name changes with its content.
    is_immutable: bool,
}

static FILES: LazyLock<[File; 3]> = LazyLock::new(|| {
    let script = named("app", "js", "text/javascript", include_str!("../../assets/app.js"));
    let style = named("app", "css", "text/css", include_str!("../../assets/app.css"));
    let page = include_str!("../../assets/index.html")
        .replace("app.js", &script.name)
        .replace("app.css", &style.name);
    let etag = format!("\"{}\"", digest(&page));
    let media_type = "text/html; charset=utf-8";
    let name = String::new();
    [File { name, media_type, content: page, etag, is_immutable: false }, script, style]
});

fn named(stem: &str, extension: &str, media_type: &'static str, content: &str) -> File {
    let digest = digest(content);
    File {
        name: format!("{stem}-{digest}.{extension}"),
        media_type,
        content: content.to_owned(),
        etag: format!("\"{digest}\""),
        is_immutable: true,
    }
}

fn digest(content: &str) -> String {
    let digest = Sha256::digest(content);
    digest.iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}

/// The paths of the UI. They need no login, because the page by which people log in holds no data.
pub fn routes(api: Api) -> Api {
    api.page("/", home).page("/ui", home).page("/ui/", page).page("/ui/{file}", file)
}

async fn page(headers: HeaderMap) -> Response {
    serve("", &headers)
}

async fn file(Path(name): Path<String>, headers: HeaderMap) -> Response {
    serve(&name, &headers)
}

/// Leads browsers to the UI; programs learn that there is nothing.
async fn home(uri: Uri, headers: HeaderMap) -> Response {
    let accept = headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let vary = [(http::header::VARY, "Accept")];
    if accept.contains("text/html") {
        return (vary, Redirect::temporary("/ui/")).into_response();
    }
    (vary, unknown_path(uri).await).into_response()
}

fn serve(name: &str, headers: &HeaderMap) -> Response {
    let Some(file) = FILES.iter().find(|file| file.name == name) else {
        return (StatusCode::NOT_FOUND, "there is no such file; the admin UI is at /ui/\n")
            .into_response();
    };
    let keep = if file.is_immutable { "public, max-age=31536000, immutable" } else { "no-cache" };
    let known =
        headers.get(IF_NONE_MATCH).is_some_and(|tag| tag.as_bytes() == file.etag.as_bytes());
    let head = [
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (X_FRAME_OPTIONS, "DENY"),
        (REFERRER_POLICY, "no-referrer"),
        (CONTENT_TYPE, file.media_type),
        (CACHE_CONTROL, keep),
    ];
    let mut response = if known {
        StatusCode::NOT_MODIFIED.into_response()
    } else {
        file.content.as_str().into_response()
    };
    for (name, value) in head {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    if let Ok(etag) = HeaderValue::from_str(&file.etag) {
        response.headers_mut().insert(ETAG, etag);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::super::tests::page;
    use super::*;

    #[tokio::test]
    async fn the_page_names_files_that_never_change() {
        let server = page();
        let page = server.get("/ui/").await;
        assert_eq!((page.status, page.header("cache-control")), (StatusCode::OK, "no-cache"));
        assert!(page.header("content-security-policy").contains("default-src 'none'"));
        let text = String::from_utf8(page.body.to_vec()).unwrap();
        assert!(!text.contains("<style") && !text.contains("style=") && !text.contains(" on"));
        let names = text.split('"').filter(|part| part.contains("app-"));
        let names: Vec<&str> = names.map(|name| name.trim_start_matches("./")).collect();
        assert_eq!(names.len(), 2, "{text}");
        for name in names {
            let file = server.get(&format!("/ui/{name}")).await;
            assert_eq!(file.status, StatusCode::OK, "{name}");
            assert!(file.header("cache-control").contains("immutable"));
            let known = [("If-None-Match", file.header("etag"))];
            let again = server.send("GET", &format!("/ui/{name}"), &known, "").await;
            assert_eq!((again.status, again.body.len()), (StatusCode::NOT_MODIFIED, 0));
        }
        assert_eq!(server.get("/ui/app-0.js").await.status, StatusCode::NOT_FOUND);
    }

    #[tokio::test]
    async fn root_redirects_only_browsers() {
        let server = page();
        let browser = server.send("GET", "/", &[("Accept", "text/html,*/*;q=0.8")], "").await;
        assert_eq!(browser.header("location"), "/ui/");
        let program = server.get("/").await;
        assert_eq!(
            (program.status, &program.json()["code"]),
            (StatusCode::NOT_FOUND, &"NOPATH".into())
        );
    }
}

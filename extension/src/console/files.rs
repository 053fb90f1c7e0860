//! The files of the page, embedded in the program.

macro_rules! embed {
    ($($path:literal),* $(,)?) => {
        &[$(($path, include_str!(concat!("../../console", $path)))),*]
    };
}

const FILES: &[(&str, &str)] = embed![
    "/agent-list.js",
    "/api.js",
    "/call.js",
    "/charts.js",
    "/dialogs.js",
    "/dom.js",
    "/editors.js",
    "/format.js",
    "/icon.svg",
    "/index.html",
    "/indexes.js",
    "/live.js",
    "/logs.js",
    "/main.js",
    "/message-actions.js",
    "/messages.js",
    "/pages/activity.js",
    "/pages/agent.js",
    "/pages/apps.js",
    "/pages/audit.js",
    "/pages/dead-letters.js",
    "/pages/groups.js",
    "/pages/logs.js",
    "/pages/message.js",
    "/pages/messages.js",
    "/pages/overview.js",
    "/pages/schedules.js",
    "/pages/subscriptions.js",
    "/pages/topics.js",
    "/pages/types.js",
    "/pages/waits.js",
    "/records.js",
    "/style.css",
    "/timeline.js",
    "/widgets.js"
];

/// Returns the media type and the content of the file at a URL's path.
pub(super) fn find(path: &str) -> Option<(&'static str, &'static str)> {
    let path = if path == "/" { "/index.html" } else { path };
    let (_, content) = FILES.iter().find(|(known, _)| *known == path)?;
    let media_type = match path.rsplit_once('.')?.1 {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => return None,
    };
    Some((media_type, content))
}

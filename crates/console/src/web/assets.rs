//! The files of the page, which are part of the binary.

macro_rules! embed {
    ($($path:literal,)*) => { &[$(($path, include_str!(concat!("../../page", $path))),)*] };
}

const FILES: &[(&str, &str)] = embed![
    "/health.mjs",
    "/index.html",
    "/logo.svg",
    "/main.mjs",
    "/server.mjs",
    "/sign-in.mjs",
    "/styles/base.css",
    "/styles/content.css",
    "/styles/controls.css",
    "/styles/figures.css",
    "/ui/action.mjs",
    "/ui/chart.mjs",
    "/ui/dialog.mjs",
    "/ui/dom.mjs",
    "/ui/format.mjs",
    "/ui/names.mjs",
    "/ui/panel.mjs",
    "/ui/visit.mjs",
    "/ui/widgets.mjs",
    "/views/access.mjs",
    "/views/access/accounts.mjs",
    "/views/access/changes.mjs",
    "/views/access/credentials.mjs",
    "/views/access/give.mjs",
    "/views/access/parts.mjs",
    "/views/access/principal.mjs",
    "/views/access/service.mjs",
    "/views/access/workload.mjs",
    "/views/approvals.mjs",
    "/views/audit.mjs",
    "/views/audit/key-names.mjs",
    "/views/audit/statements.mjs",
    "/views/calendar.mjs",
    "/views/calendar/rows.mjs",
    "/views/drills.mjs",
    "/views/drills/backups.mjs",
    "/views/drills/report.mjs",
    "/views/entry.mjs",
    "/views/key.mjs",
    "/views/keys.mjs",
    "/views/keys/create.mjs",
    "/views/keys/erasure.mjs",
    "/views/keys/forms.mjs",
    "/views/keys/grants.mjs",
    "/views/keys/key-store.mjs",
    "/views/keys/labels.mjs",
    "/views/keys/replicas.mjs",
    "/views/keys/versions.mjs",
    "/views/map.mjs",
    "/views/overview.mjs",
    "/views/overview/activity.mjs",
    "/views/overview/findings.mjs",
    "/views/overview/node.mjs",
    "/views/overview/team.mjs",
    "/views/policy.mjs",
    "/views/stored-keys.mjs",
];

/// The media type and the content of the file at `path`.
pub(crate) fn find(path: &str) -> Option<(&'static str, &'static str)> {
    let path = if matches!(path, "/" | "/callback") { "/index.html" } else { path };
    let (_, content) = FILES.iter().find(|(name, _)| *name == path)?;
    let media_type = match path.rsplit_once('.')?.1 {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "mjs" => "text/javascript; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => return None,
    };
    Some((media_type, content))
}

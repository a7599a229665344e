//! The TLS files of links. A node starts without these files, so each problem is a warning.

use std::io::ErrorKind;

use conclave_input::time::unix_time;
use conclave_pki::RegionName;

use crate::config::link_tls::LinkTls;
use crate::config::{Config, Warnings};

pub(super) fn check_link_files(config: &Config, warnings: &mut Warnings) {
    let dir = &config.links_dir;
    let mut names: Vec<String> = match std::fs::read_dir(dir) {
        Ok(entries) => entries.flatten().map(|it| it.file_name().display().to_string()).collect(),
        Err(error) if error.kind() == ErrorKind::NotFound => return,
        Err(error) => return warnings.add("links", format!("{}: {error}", dir.display())),
    };
    names.sort();
    let now = unix_time().as_secs();
    for name in names.iter().filter(|name| !name.starts_with('.')) {
        if name.parse::<RegionName>().is_err() {
            let advice = "put the files into a directory with the name of the other domain";
            warnings.add("links", format!("no link reads {name:?} in links/; {advice}"));
            continue;
        }
        let loaded = LinkTls::load(dir, name);
        if let Some(text) = loaded.iter().flatten().find_map(|tls| tls.material.warning()) {
            warnings.add("links", format!("in links/{name}/, {text}"));
        }
        match loaded {
            Err(reason) => warnings.add("links", reason),
            Ok(Some(tls)) if tls.renew_after() < now.cast_signed() => warnings
                .add("links", format!("a certificate in links/{name}/ expires soon; renew it")),
            Ok(_) => {}
        }
    }
}

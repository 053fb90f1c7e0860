//! The first page of the help, which groups the commands by their readers.

use clap::Command;
use std::fmt::Write;

const GROUPS: [(&str, &[&str]); 6] = [
    ("authors of agents", &["demo", "new", "dev", "proto", "generate", "deploy"]),
    ("callers", &["call", "send", "attach", "complete", "topic", "sql"]),
    (
        "those who run an application",
        &[
            "top",
            "errors",
            "app",
            "type",
            "agent",
            "message",
            "dead-letter",
            "stuck-turn",
            "schedule",
            "limit",
            "subscription",
            "group",
            "index",
        ],
    ),
    (
        "those who run the grid",
        &[
            "status", "doctor", "cluster", "node", "region", "catalog", "backup", "restore", "server",
            "config", "migrate", "bench",
        ],
    ),
    ("those who grant access", &["rule", "audit", "tls", "token"]),
    ("everyone", &["context", "completion"]),
];

/// Replaces the list of commands in the help of `root`. Clap has no headings for commands.
pub fn grouped(root: Command) -> Command {
    let styles = root.get_styles();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    // Writing to a string can't fail.
    for (readers, names) in GROUPS {
        let _ = writeln!(template, "\n{header}Commands for {readers}:{header:#}");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let (name, about) = (command.get_name(), command.get_about().cloned().unwrap_or_default());
            let _ = writeln!(template, "  {literal}{name:12}{literal:#}  {about}");
        }
    }
    let _ = write!(template, "\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    root.help_template(template)
}

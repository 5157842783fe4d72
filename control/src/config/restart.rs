//! The settings that take effect only at start.

use super::settings::Config;

impl Config {
    /// Returns the keys whose values differ in the reloaded configuration `later`, and take effect
    /// only after a restart.
    #[must_use]
    pub fn needs_restart(&self, later: &Config) -> Vec<&'static str> {
        // Each row has the keys as the log names them, and whether one of them has changed.
        let differs = [
            ("node_name", self.node_name != later.node_name),
            ("node_id", self.node_id != later.node_id),
            ("datacenter", self.datacenter != later.datacenter),
            (
                "domain, alt_domain",
                self.domain != later.domain || self.alt_domain != later.alt_domain,
            ),
            ("addresses and ports", self.net != later.net),
            ("data_dir", self.data_dir != later.data_dir),
            ("pid_file", self.pid_file != later.pid_file),
            (
                "log_json, log_file",
                self.log.json != later.log.json || self.log.file != later.log.file,
            ),
            (
                "recursors",
                self.recursors != later.recursors
                    || self.recursors_at_random != later.recursors_at_random,
            ),
            ("dns_config", self.dns != later.dns),
            (
                "enable_script_checks, enable_local_script_checks",
                self.scripts != later.scripts || self.scripts_local != later.scripts_local,
            ),
            ("disable_remote_exec", self.remote_exec != later.remote_exec),
            (
                "check_update_interval",
                self.check_update_interval != later.check_update_interval,
            ),
            (
                "check_output_max_size",
                self.check_output_max != later.check_output_max,
            ),
            (
                "session_ttl_min",
                self.session_ttl_min != later.session_ttl_min,
            ),
            (
                "config_entries",
                self.config_entries != later.config_entries,
            ),
            (
                "server, joining, encrypt, insecure, autopilot and performance",
                self.cluster != later.cluster,
            ),
            (
                "acl",
                self.acl.enabled != later.acl.enabled
                    || self.acl.fallback != later.acl.fallback
                    || self.acl.key_list_policy != later.acl.key_list_policy
                    || self.acl.hide_secrets != later.acl.hide_secrets
                    || self.acl.token_files != later.acl.token_files
                    || self.acl.token_persistence != later.acl.token_persistence
                    || self.acl.initial_management != later.acl.initial_management,
            ),
            (
                "audit_log",
                self.audit_log != later.audit_log
                    || self.audits_heartbeats != later.audits_heartbeats,
            ),
            ("snapshots", self.snapshots != later.snapshots),
            ("tls", self.tls != later.tls),
            ("auto_encrypt", self.auto_encrypt != later.auto_encrypt),
            (
                "enable_syslog, syslog_facility",
                self.log.syslog != later.log.syslog,
            ),
            ("connect", self.connect != later.connect),
            ("telemetry", self.telemetry != later.telemetry),
            ("ui_config", self.console != later.console),
            ("auto_reload_config", self.auto_reload != later.auto_reload),
        ];

        differs
            .into_iter()
            .filter(|(_, differs)| *differs)
            .map(|(keys, _)| keys)
            .collect()
    }
}

//! Envoy as the proxy of a service: its connection to the agent, its open connections, and the
//! effect of its settings.

mod agent_tls;
mod connections;
mod generated_rules;
mod native;
mod settings;
mod spill_over;
mod stage;

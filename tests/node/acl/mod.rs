//! Access control on a whole node.
//!
//! `matrix` sends every request of the table in `rows` with each kind of token, to a server and to
//! client agents. `agents` covers what client agents write themselves, `effects` what a permitted
//! write makes others do. `leaks` checks that blocking queries, cached responses and DNS show no
//! hidden rows, `repeated` that responses which the node keeps do not. `tokens` covers the life
//! cycle of tokens, `lists` the `filter` parameter, `logins` those that depend on another server.
//! `secrets` searches every route for secrets that it has planted.
//! `world` starts the nodes, registers test data and creates the tokens.

mod agents;
mod effects;
mod leaks;
mod lists;
mod logins;
mod matrix;
mod repeated;
pub(crate) mod rows;
mod secrets;
mod tokens;
pub(crate) mod world;

//! A run in which faults last, and an operator removes, wipes, replaces and adds servers.
//!
//! A `site` has servers and a client agent, which carry a `load` and `locks`. Each of a few
//! `episodes` changes the site, holds it to the `expectations` while the change lasts, and then
//! repairs it as the manual says.

mod cuts;
mod episodes;
mod expectations;
mod load;
mod locks;
mod setbacks;
mod site;

use std::sync::Arc;

use callboard_consensus::Options;
use parking_lot::Mutex;

use self::expectations::Expect;
use self::load::Load;
use self::locks::Holders;
use self::site::Site;
use crate::invariants::Invariants;

/// The number of episodes in a run.
const EPISODES: usize = 3;

/// Returns the number of writes that succeeded.
pub(crate) async fn scenario(consensus: Options, invariants: &Arc<Mutex<Invariants>>) -> usize {
    let site = Arc::new(Site::start(consensus));
    let load = Load::start(&site);
    let holders = Holders::start(&site);
    let expect = Expect {
        site: &site,
        load: &load,
        holders: &holders,
    };
    expect.whole("the start").await;

    for _ in 0..EPISODES {
        invariants.lock().observe(&site.servers());
        let story = episodes::run(&site, &expect, invariants).await;
        expect.whole(&story).await;
    }
    load.writes()
}

//! A network namespace for a control node, connected by a link that can be cut.
//!
//! Created with `ip` of iproute2, which needs root; removed when the value is dropped. No other
//! machine is reachable through it.

use std::path::Path;
use std::process::Command;

use crate::namespace::{Namespace, ip};

/// The namespace and its link.
#[derive(Debug)]
pub struct Network {
    namespace: Namespace,
    cable: String,
    far_end: String,
    /// The address of the host side.
    pub near: String,
    /// The address of the namespace side, used by the control node.
    pub far: String,
}

impl Network {
    /// Creates a network namespace and a virtual link to it, with an address at each end. `purpose`
    /// becomes part of the namespace's name.
    ///
    /// # Errors
    /// The error output of `ip`.
    pub fn make(purpose: &str) -> Result<Self, String> {
        // Process and thread ids come from one sequence, so the id of a thread is unique on the
        // machine.
        let id = thread_id();
        // A /30 subnet derived from it, so that concurrent tests do not collide.
        let part = id / 64 % 256;
        let first = id % 64 * 4;
        let address = |nth: u32| format!("10.213.{part}.{}", first + nth);
        let near = address(1);
        let far = address(2);

        let namespace = Namespace::make(purpose);
        // From here on, dropping the value cleans up.
        let network = Self {
            namespace,
            cable: format!("cb{id}"),
            far_end: format!("cb{id}f"),
            near,
            far,
        };

        // The link is a pair of virtual interfaces, of which one is in the namespace.
        let name = network.namespace.name();
        let cable = network.cable.as_str();
        let far_end = network.far_end.as_str();
        ip(&[
            "link", "add", cable, "type", "veth", "peer", "name", far_end, "netns", name,
        ])?;

        ip(&["addr", "add", &format!("{}/30", network.near), "dev", cable])?;
        ip(&["link", "set", cable, "up"])?;
        ip(&[
            "-n",
            name,
            "addr",
            "add",
            &format!("{}/30", network.far),
            "dev",
            far_end,
        ])?;
        ip(&["-n", name, "link", "set", far_end, "up"])?;
        Ok(network)
    }

    /// The name of the namespace, for `ip`.
    #[must_use]
    pub fn name(&self) -> &str {
        self.namespace.name()
    }

    /// Returns a command that runs a program in the namespace. Its process id is that of the
    /// program.
    #[must_use]
    pub fn inside(&self, program: &Path) -> Command {
        self.namespace.inside(program)
    }

    /// Cuts the link on the namespace side: packets are lost without an error. The host side keeps
    /// its address and route; otherwise packets would take another route.
    ///
    /// # Errors
    /// The error output of `ip`.
    pub fn cut(&self) -> Result<(), String> {
        ip(&[
            "-n",
            self.namespace.name(),
            "link",
            "set",
            &self.far_end,
            "down",
        ])
    }

    /// Restores the link.
    ///
    /// # Errors
    /// The error output of `ip`.
    pub fn restore(&self) -> Result<(), String> {
        ip(&[
            "-n",
            self.namespace.name(),
            "link",
            "set",
            &self.far_end,
            "up",
        ])
    }
}

pub(crate) fn thread_id() -> u32 {
    let link = std::fs::read_link("/proc/thread-self").expect("network namespaces imply Linux");
    link.file_name()
        .and_then(|name| name.to_str()?.parse().ok())
        .expect("the link ends with the thread id")
}

impl Drop for Network {
    fn drop(&mut self) {
        // Removing one side removes both. It fails if creating has failed.
        let _ = ip(&["link", "del", &self.cable]);
    }
}

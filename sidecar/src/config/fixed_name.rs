//! Fixed names: the local address of an upstream that is written as the application has it in its
//! code, such as `db:5432`.
//!
//! Each name gets a loopback address of its own, so that two applications on one host can use the
//! same name and port. `ports::hosts_file` makes the name resolve to that address.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use callboard::balance::hash;

use super::address::ListenAddress;
use super::settings::Config;
use crate::error::Error;

impl Config {
    /// Moves each upstream with a fixed name to the loopback address of that name.
    pub(super) fn place_fixed_names(&mut self) {
        let Some(file) = &self.hosts_file else { return };
        let owner = self.name().unwrap_or_default().to_owned();

        for upstream in &mut self.upstreams {
            if let Some(name) = &upstream.selection.fixed_name
                && let ListenAddress::Tcp(address) = &mut upstream.listen
            {
                address.set_ip(loopback_address(file, &owner, name).into());
            }
        }
    }

    /// Returns the fixed name of each upstream that has one, with its local address.
    pub(crate) fn fixed_names(&self) -> impl Iterator<Item = (&str, SocketAddr)> {
        self.upstreams.iter().filter_map(|upstream| {
            let name = upstream.selection.fixed_name.as_deref()?;
            Some((name, upstream.listen.tcp()?))
        })
    }
}

/// Refuses a fixed name that the application could not resolve.
pub(super) fn check_fixed_names(config: &Config) -> Result<(), Error> {
    // The address of a name is derived from the text of this path.
    if config.hosts_file.as_deref().is_some_and(Path::is_relative) {
        return Err(Error::usage("hosts_file must be an absolute path"));
    }

    match config.fixed_names().next() {
        Some((name, address)) if config.hosts_file.is_none() => Err(Error::Usage {
            message: format!(
                "an upstream listens on \"{name}:{}\", and such a name needs hosts_file",
                address.port()
            ),
            hint: Some(
                "this is the address that the application calls, not that of an instance; give a \
                 port alone, or --hosts-file"
                    .to_owned(),
            ),
        }),
        Some(_) | None => Ok(()),
    }
}

/// Derives the address of a name. It outlasts a reload and a restart, because clients cache
/// addresses. No two units have both the same hosts file and the same service.
fn loopback_address(hosts_file: &Path, service: &str, name: &str) -> Ipv4Addr {
    let identity = format!("{}\n{service}\n{name}", hosts_file.display());
    let [second, third, fourth, ..] = hash::key(identity.as_bytes()).to_le_bytes();

    // Systems use 127.0.0.0/16 themselves, and 127.255.255.255 is the broadcast address.
    Ipv4Addr::new(127, 1 + second % 254, third, fourth)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(file: &str, service: &str) -> Vec<SocketAddr> {
        let config = Config::from_toml(&format!(
            "hosts_file = '{file}'
            service = {{ name = '{service}' }}
            upstreams = [
                'a=db:5432', {{ service = 'b', listen = 'DB:5433' }}, 'c=other.test:5432', 'd=5432'
            ]"
        ));
        let config = config.unwrap();
        config.fixed_names().map(|(_, address)| address).collect()
    }

    #[test]
    fn each_name_of_each_unit_has_a_lasting_loopback_address() {
        let own = addresses("/run/web/hosts", "web");
        assert_eq!(own.len(), 3);
        assert!(own.iter().all(|address| address.ip().is_loopback()));
        assert_eq!((own[0].port(), own[1].port()), (5432, 5433));
        assert_eq!(own[0].ip(), own[1].ip());
        assert_ne!(own[0].ip(), own[2].ip());

        assert_eq!(own, addresses("/run/web/hosts", "web"));
        assert_ne!(own[0], addresses("/run/web-2/hosts", "web")[0]);
        assert_ne!(own[0], addresses("/run/web/hosts", "worker")[0]);
    }

    #[test]
    fn a_name_needs_the_hosts_file() {
        let error = Config::from_toml("upstreams = ['db=db:5432']").unwrap_err();
        assert!(error.to_string().contains("needs hosts_file"), "{error}");
    }
}

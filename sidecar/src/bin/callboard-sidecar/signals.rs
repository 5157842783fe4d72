//! The flags of `run` that say which signals the application expects.

use rustix::process::Signal;

#[derive(Debug, Default, clap::Args)]
pub(crate) struct SignalFlags {
    /// Pass these signals of the sidecar on to the application too, such as HUP for one that
    /// reloads on it
    #[arg(long, value_name = "SIGNAL", value_delimiter = ',', ignore_case = true)]
    forward_signal: Vec<OwnSignal>,

    /// Signal that stops the application, such as QUIT for nginx: it begins a drain too, after which
    /// the first process gets it [default: TERM, for all its processes]
    #[arg(long, value_name = "SIGNAL", ignore_case = true)]
    stop_signal: Option<StopSignal>,
}

/// A signal that operators send to the sidecar itself. It would end an application that does not
/// expect it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "UPPER")]
enum OwnSignal {
    #[value(alias = "SIGHUP")]
    Hup,
    #[value(alias = "SIGUSR2")]
    Usr2,
}

/// The values of `STOPSIGNAL` in common images.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
#[value(rename_all = "UPPER")]
enum StopSignal {
    #[value(alias = "SIGTERM")]
    Term,
    #[value(alias = "SIGINT")]
    Int,
    #[value(alias = "SIGQUIT")]
    Quit,
    #[value(alias = "SIGWINCH")]
    Winch,
    #[value(alias = "SIGUSR1")]
    Usr1,
}

impl SignalFlags {
    /// The signal that stops the application, if the user names one.
    pub(crate) fn stop(&self) -> Option<Signal> {
        self.stop_signal.map(|signal| match signal {
            StopSignal::Term => Signal::TERM,
            StopSignal::Int => Signal::INT,
            StopSignal::Quit => Signal::QUIT,
            StopSignal::Winch => Signal::WINCH,
            StopSignal::Usr1 => Signal::USR1,
        })
    }

    /// The signals that the application gets at once.
    pub(crate) fn forwarded(&self) -> impl Iterator<Item = Signal> {
        let requested = self.forward_signal.iter().map(|signal| match signal {
            OwnSignal::Hup => Signal::HUP,
            OwnSignal::Usr2 => Signal::USR2,
        });
        requested
            .chain([Signal::QUIT, Signal::USR1])
            .filter(|signal| Some(*signal) != self.stop())
    }
}

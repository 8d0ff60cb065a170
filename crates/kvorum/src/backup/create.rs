//! `kvorum backup create`.

use std::num::NonZeroU64;
use std::time::Duration;

use bytesize::ByteSize;
use clap::Args;
use kvorum_backup::{CreateOptions, Event, Rate, create, follow, with_members};

use super::progress::Progress;
use super::{KeyFlag, stop_signal};
use crate::duration;
use crate::exit::Exit;
use crate::target::Target;

/// Options of `kvorum backup create`.
#[derive(Args, Debug)]
pub struct Options {
    /// A directory, or s3://BUCKET/PREFIX.
    location: String,
    /// Back up only these keyspaces, and no users.
    #[arg(long, short, value_name = "NAME", value_delimiter = ',')]
    keyspace: Vec<String>,
    /// Keep archiving the changes of strong keyspaces, for `restore --at`, until interrupted.
    #[arg(long)]
    follow: bool,
    /// With --follow, start a new full backup this often.
    #[arg(long, default_value = "24h", value_name = "TIME", requires = "follow", value_parser = parse_interval)]
    full_every: Duration,
    /// Read at most this much per second, such as 20MiB, or `unlimited`
    /// [default: unlimited while the cluster is idle, else a tenth of the time]
    #[arg(long, value_name = "SIZE", value_parser = parse_rate)]
    rate: Option<Rate>,
    #[command(flatten)]
    key: KeyFlag,
    #[command(flatten)]
    target: Target,
}

/// Creates a backup, or follows the cluster.
///
/// # Errors
/// What the user is told.
pub fn run(flags: Options) -> anyhow::Result<Exit> {
    let keys = flags.key.read()?;
    let rate = flags.rate.unwrap_or_default();
    let options = CreateOptions { keyspaces: flags.keyspace, keys, rate };
    let (client, runtime) = flags.target.connect()?;
    let progress = Progress::new(flags.target.output);
    let observer = &|event: Event<'_>| progress.show(event);
    runtime.block_on(async {
        let location = progress.open(&flags.location).await?;
        let client = with_members(&client).await?;
        let stop = stop_signal()?;
        if flags.follow {
            follow(&client, &location, &options, flags.full_every, observer, stop).await?;
        } else {
            create(&client, &location, &options, observer, stop).await?;
        }
        Ok(Exit::Ok)
    })
}

fn parse_rate(text: &str) -> Result<Rate, String> {
    if text == "unlimited" {
        return Ok(Rate::Unlimited);
    }
    let size = text.strip_suffix("/s").unwrap_or(text).parse::<ByteSize>().ok();
    let bytes = size.and_then(|size| NonZeroU64::new(size.as_u64()));
    let rate = bytes.filter(|bytes| bytes.get() >= 1000).map(Rate::Limited);
    rate.ok_or_else(|| "write a size of at least 1kB, such as 20MiB, or `unlimited`".to_owned())
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = Some(duration::parse(text)?).filter(|interval| interval.as_secs() > 0);
    interval.ok_or_else(|| "the interval must be at least 1s".to_owned())
}

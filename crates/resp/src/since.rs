//! The release that added each command, for `COMMAND DOCS`.

use crate::table::Command;

/// A command's name stands for its subcommands too.
const ADDED_IN_0_2: &str = "\
    acl|deluser acl|genpass acl|log acl|setuser bgsave client|caching client|capa \
    client|getredir client|pause client|tracking client|trackinginfo client|unpause \
    cluster|myshardid cluster|slaves delex delifeq digest dump fcall fcall_ro function|delete \
    function|dump function|kill function|list function|load function|restore function|stats \
    geoadd geodist geohash geopos georadius georadius_ro georadiusbymember georadiusbymember_ro \
    geosearch geosearchstore hexpire hexpireat hexpiretime hgetdel hgetex hpersist hpexpire \
    hpexpireat hpexpiretime hpttl hsetex httl increx lastsave latency lolwut memory|doctor \
    memory|stats module monitor move msetex pfadd pfcount pfdebug pfmerge pfselftest restore \
    role save script|show sentinel shutdown swapdb waitaof xackdel xcfgset xdelex xnack";

pub(crate) fn since(command: &Command) -> &'static str {
    let name = command.name;
    let parent = command.top_name();
    let is_new = ADDED_IN_0_2.split(' ').any(|added| added == name || added == parent);
    match parent {
        "commandlog" => "0.3.0",
        _ if is_new => "0.2.0",
        _ => "0.1.0",
    }
}

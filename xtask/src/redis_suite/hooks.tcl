# Loaded by the test runner of Redis or Valkey before a unit. It changes no assertion. It removes
# races, and keeps a failure from hiding or breaking the cases after it.

# The namespace of the runner's client, and the prefix of its procedures.
set ::client_name [expr {[namespace exists ::valkey] ? "valkey" : "redis"}]

# A reply that never comes fails its case instead of the run.
rename ::${::client_name}::${::client_name}_read_reply ::${::client_name}::read_without_timeout
proc ::${::client_name}::${::client_name}_read_reply {id fd} {
    variable blocking
    if {$blocking($id) && [chan pending input $fd] == 0} {
        flush $fd
        set timer [after 20000 {set ::is_readable 0}]
        fileevent $fd readable {set ::is_readable 1}
        vwait ::is_readable
        fileevent $fd readable {}
        after cancel $timer
        if {!$::is_readable} {error "assertion:no reply within 20 s"}
    }
    read_without_timeout $id $fd
}

# A command that fails between cases is reported as a case of its own.
rename r r_unguarded
proc r {args} {
    if {![catch {r_unguarded {*}$args} reply]} {return $reply}
    # The units expect that a server may refuse strings of 10 GB.
    if {$::cur_test ne "" || "proto-max-bulk-len" in $args} {error $reply}
    send_data_packet $::test_server_fd err "setup: [lrange $args 0 2] in $::curfile\n$reply"
}

rename test test_unguarded
proc test {name code {okpattern undefined} {tags {}}} {
    # These cases write to the key on a second connection, which can overtake XREAD. Later versions
    # of the suite also wait here.
    if {[string match {Blocking XREAD: key *} $name]} {
        regsub -line {XREAD BLOCK 0 .*} $code {&; wait_for_blocked_clients_count 1} code
    }
    # This one reads the statistics of a command without waiting for its reply.
    if {[string match {Blocking command accounted only once * after timeout} $name]} {
        regsub -line {r client unblock .*} $code {&; $rd read} code
    }
    set failures $::num_failed
    set clients [array names ::${::client_name}::fd]
    uplevel 1 [list test_unguarded $name $code $okpattern $tags]
    if {$::num_failed > $failures && [string match *tracking* $::curfile]} {
        # Its cases share their connections, so only the unread messages are dropped.
        after 300
        foreach {id fd} [array get ::${::client_name}::fd] {
            catch {fconfigure $fd -blocking 0; read $fd; fconfigure $fd -blocking 1}
        }
    } elseif {$::num_failed > $failures} {
        # The case may have left clients blocked, subscribed, in MULTI or with unread replies.
        foreach id [array names ::${::client_name}::fd] {
            if {$id ni $clients} {catch {::${::client_name}::${::client_name}Handle$id close}}
        }
        catch {[srv client] close}
        lset ::servers end [dict remove [lindex $::servers end] client]
        reconnect
        # Or a pause or a running script, which would hold the writes of the next cases.
        catch {r_unguarded client unpause}
        catch {r_unguarded script kill}
        catch {r_unguarded function kill}
        catch {r_unguarded config set maxmemory 0}
        catch {r_unguarded config set import-mode no}
    }
}

# All of unit/pubsubshard is tagged external:skip, but only its last block needs a second server.
rename start_server start_server_as_tagged
proc start_server {options code} {
    if {[string match *pubsubshard* $::curfile] && ![string match *start_server* $code]} {
        set options {}
    }
    uplevel 1 [list start_server_as_tagged $options $code]
}

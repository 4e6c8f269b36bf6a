"""The gRPC services, one module each. They decode and validate a request, call the server, and encode the response.

Reading order:

    services                    registers all services with a router
    check, decode_errors        the checks that every call passes; etcd's errors for malformed messages
    kv, validation              the KV service and its request validation
    watch, lease, cluster, auth, health
    maintenance, snapshot       the Maintenance service and its Snapshot stream
    procedures, lock_queue      multi-request procedures and the queue of waiters, for the next two
    lock, election
    permit, lockout             what an open stream may read; ends the streams that have lost access
    insight                     Quorate's own service, for `quorate du` and `quorate history`
    served_calls                what a member serves in each state
    clients, slow_calls         Quorate's own service, for `quorate clients` and `quorate slow`
    callstats                   the log line for slow calls
"""

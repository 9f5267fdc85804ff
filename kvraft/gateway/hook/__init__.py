"""The authorization hook: the application's back end allows or refuses what end users put before others.

A client's write leaves the gateway as a unary call (`calls`), on a device's connection or in a relayed
stream. All three ask one `Authorizer`.

    authorizer     decides a request, with a cache and a bound on pending decisions; start here
    actions        the requests that need a decision, and why the others do not
    webhook        the signed HTTP request
    refused_sends  distinguishes a refused message from the retry of an accepted one
    device_writes  keeps the writes of a device's connection in order
    streams        Pipeline and the other relayed streams
"""

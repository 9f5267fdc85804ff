"""The web console for operators.

It is an ordinary client with no permissions of its own: every request carries the operator's token. Pages
are rendered on the server and work without JavaScript; `static/console.js` only refreshes live values.

    app           the ASGI application; start here
    guard         security headers, and host and origin checks
    sessions     login sessions, each with its own client
    page_request  the request object passed to pages and actions
    table         the registry of pages and actions
    pages         page and action handlers
    plans         what an action will do
    previews      submitted forms, and confirmations that work once
    failures      errors in plain words
    conversations  a user's conversations with their settings
    notifications  explains why a device was or was not notified
    values        converts bytes to and from text, JSON and hexadecimal
    filters       formats numbers, sizes and times
    commands      `kvraft console`
"""

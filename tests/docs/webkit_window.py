"""A window of WebKitGTK: `/usr/bin/python3 webkit_window.py URL [PROFILE]`. Without a profile, it is private.

Each line of stdin is a JSON string with the body of an async function. Each line of stdout is the page's
answer: {"value": ...} or {"error": ...}. WebKit's WebDriver cannot replace this, because it opens only
private windows.
"""

import json
import sys

import gi

gi.require_version("Gtk", "3.0")
gi.require_version("WebKit2", "4.1")
from gi.repository import GLib, Gtk, WebKit2  # noqa: E402

ERRORS = """
window.faults = [];
addEventListener("error", ({ message }) => faults.push(message));
addEventListener("unhandledrejection", ({ reason }) => faults.push(String(reason)));
addEventListener("securitypolicyviolation", ({ violatedDirective }) => faults.push(violatedDirective));
"""


def new_view(profile):
    if profile:
        data = WebKit2.WebsiteDataManager(base_data_directory=profile, base_cache_directory=profile)
    else:
        data = WebKit2.WebsiteDataManager.new_ephemeral()
    data.set_network_proxy_settings(WebKit2.NetworkProxyMode.NO_PROXY, None)
    view = WebKit2.WebView.new_with_context(WebKit2.WebContext.new_with_website_data_manager(data))
    frames, start = WebKit2.UserContentInjectedFrames.TOP_FRAME, WebKit2.UserScriptInjectionTime.START
    view.get_user_content_manager().add_script(WebKit2.UserScript(ERRORS, frames, start))
    return view


def answer(view, result):
    try:
        reply = {"value": json.loads(view.call_async_javascript_function_finish(result).to_json(0) or "null")}
    except GLib.Error as error:
        reply = {"error": error.message}
    print(json.dumps(reply), flush=True)


def execute(_stdin, _condition, view):
    if line := sys.stdin.readline():
        view.call_async_javascript_function(json.loads(line), -1, None, None, None, None, answer)
    else:
        Gtk.main_quit()
    return bool(line)


def main(url, profile=None):
    view, window = new_view(profile), Gtk.Window(default_width=900, default_height=600)
    window.add(view)
    window.show_all()
    view.load_uri(url)
    GLib.io_add_watch(sys.stdin, GLib.IO_IN | GLib.IO_HUP, execute, view)
    Gtk.main()


if __name__ == "__main__":
    main(*sys.argv[1:])

// node chat_hello.mjs SDK: prints the first frame that the chat SDK sends with its default options, in hexadecimal.
const { connect } = await import(process.argv[2]);

class WebSocket {
  readyState = 1;

  constructor() {
    setTimeout(() => this.onopen());
  }

  send(frame) {
    process.stdout.write(Buffer.from(frame).toString("hex"), () => process.exit());
  }

  close() {}
}

await connect({ url: "http://gateway.test", userId: "ann", deviceId: "phone", WebSocket });

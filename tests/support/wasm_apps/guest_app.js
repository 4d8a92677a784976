// An HTTP handler. `fetch`, timers and random numbers use the interfaces that the JavaScript engine imports, which are
// of an older WASI release than the bindings below.
import { Fields, OutgoingBody, OutgoingResponse, ResponseOutparam } from "wasi:http/types@0.2.12";

async function answer(url) {
  switch (url.pathname.split("/").pop()) {
    case "fetch":
      try {
        const body = url.searchParams.get("body");
        const upstream = await fetch(url.searchParams.get("url"), body ? { method: "POST", body } : {});
        return { status: upstream.status, body: await upstream.text() };
      } catch (error) {
        return { error: error.name };
      }
    case "timer":
      await new Promise((resolve) => setTimeout(resolve, 10));
      return crypto.randomUUID();
    default:
      return "Hello from JavaScript";
  }
}

export const incomingHandler = {
  async handle(request, responseOut) {
    const result = await answer(new URL(request.pathWithQuery(), "http://localhost"));
    const response = new OutgoingResponse(new Fields());
    const body = response.body();
    ResponseOutparam.set(responseOut, { tag: "ok", val: response });
    const stream = body.write();
    stream.blockingWriteAndFlush(new TextEncoder().encode(JSON.stringify(result)));
    stream[Symbol.dispose]();
    OutgoingBody.finish(body, undefined);
  },
};

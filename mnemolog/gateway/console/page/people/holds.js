/* The reasons of a legal hold, for the dialogs that it blocks. */

import { ignoreMissing, request } from "../frame/api.js";
import { h, userText } from "../frame/dom.js";
import { personPath } from "./owner.js";

/** Return why a user is held. The list is empty for a user's own credential, which is not told. */
export async function fetchHoldReasons(user, signal) {
  const person = await request(personPath(user), { query: { limit: 1 }, signal }).catch(ignoreMissing);
  return person?.hold?.reasons ?? [];
}

export const renderHoldReasons = (reasons) => reasons.map((reason) => h("p", "Reason: ", userText(reason)));

/* How other screens name a memory's state, and link to it. */

import { makeLink } from "../frame/frame.js";

/** The user whose memories everybody shares. */
export const SHARED = "mnemolog:shared";

export const RETIRED = {
  replaced: "replaced",
  repeated: "repeated later",
  removed: "retired",
  undone: "undone",
  expired: "expired",
};

export const linkToMemory = ({ user, agent, id, retired }) =>
  makeLink(["person", user, agent, retired ? "retired" : "memories"], { id, at: null });

// What all buttons that change something share: the question before, and the report afterwards.

function report(output, text, tone = "") {
  Object.assign(byId(output), { className: tone, textContent: text });
}

/** Reports in `output` the text that `work` returns, or why it has failed. `done`: a word such as "saved". */
async function attempt(output, done, work) {
  report(output, "");
  try {
    report(output, await work(), "done");
  } catch (error) {
    if (error instanceof Refusal) return askForSecret(error.message);
    const lead = error.isUnknown ? `It is unknown whether this was ${done}` : `Not ${done}`;
    report(output, `${lead}: ${error.message}`, "failed");
  }
  await guarded(loadKey);
  wake();
}

/** Runs `action` if the user agrees. `subject`: the key, prefix or id. */
function confirmThen({ verb, what, subject, effect }, action) {
  say(byId("confirm-title"), `${verb} ${what}?`);
  say(byId("confirm-key"), escaped(subject));
  say(byId("confirm-text"), effect);
  say(byId("confirm-yes"), verb);
  byId("confirm-yes").onclick = () => {
    byId("confirm").close();
    action();
  };
  byId("confirm").showModal();
  byId("confirm-no").focus();
}

/** Enter in the field does what the button does, instead of submitting the form around them. */
function onButtonOrEnter(button, field, action) {
  byId(button).addEventListener("click", action);
  byId(field).addEventListener("keydown", (event) => {
    if (event.key !== "Enter") return;
    event.preventDefault();
    action();
  });
}

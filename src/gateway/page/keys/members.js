// The members: all of them on request, and beside the keys those that have a problem or are changing their role.

/** @type {(member: object, leader: number | null) => HTMLElement} */
const memberItem = ({ id, address, role, target, problem }, leader) =>
  make("li", {},
    make("div", { class: "title" }, `Node ${id}, ${address}`, make("span", {}, `${role}${id === leader ? ", leader" : ""}${target === role ? "" : ` → ${target}`}`)),
    problem && make("p", { class: "about failed" }, problem));

function showMembers() {
  const { members = [], leader } = holders.members ?? {};
  const items = (list) => list.map((member) => memberItem(member, leader));
  const outdated = leader === null && "No leader has answered, so this may be outdated.";
  fillList("members", items(members), [outdated]);
  fillList("unsettled-members", items(members.filter(({ role, target, problem }) => problem || role !== target)), [outdated]);
}

function startMembers() {
  onPress(byId("show-members"), () => {
    showInspector("membership");
    showMembers();
    byId("membership-title").focus();
  });
}

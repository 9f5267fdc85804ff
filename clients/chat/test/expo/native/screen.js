// React Native's renderer, Fabric, without layout or drawing. It keeps the tree that React commits.

export class Screen {
  #roots = [];

  manager = {
    createNode: (_, name, __, props, fiber) => ({ name, props, fiber, children: [] }),
    cloneNodeWithNewChildren: (node) => ({ ...node, children: [] }),
    cloneNodeWithNewProps: (node, props) => ({ ...node, props: { ...node.props, ...props } }),
    cloneNodeWithNewChildrenAndProps: (node, props) => ({ ...node, props: { ...node.props, ...props }, children: [] }),
    createChildSet: () => [],
    appendChild: (parent, child) => parent.children.push(child),
    appendChildToSet: (set, child) => set.push(child),
    completeRoot: (_, set) => {
      this.#roots = set;
    },
    registerEventHandler() {},
    dispatchCommand() {},
    measureLayout() {},
    unstable_getCurrentEventPriority() {},
  };

  get #nodes() {
    const all = (node) => [node, ...node.children.flatMap(all)];
    return this.#roots.flatMap(all);
  }

  get texts() {
    return this.#nodes.filter(({ name }) => name === "RCTRawText").map(({ props }) => props.text);
  }

  get images() {
    return this.#nodes.flatMap(
      ({ name, props }) => (name === "RCTImageView" && (props.source ?? props.src)?.[0]?.uri) || [],
    );
  }

  type(text) {
    const { fiber } = this.#nodes.find(({ name }) => name.includes("TextInput"));
    fiber.stateNode.canonical.currentProps.onChange({ nativeEvent: { text, eventCount: 1 } });
  }

  press(title) {
    let { fiber } = this.#nodes.find(({ props }) => props?.text?.toLowerCase() === title.toLowerCase());
    while (!fiber.stateNode?.canonical?.currentProps.onClick) fiber = fiber.return;
    fiber.stateNode.canonical.currentProps.onClick({ nativeEvent: {} });
  }
}

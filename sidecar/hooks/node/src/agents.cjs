// Adapts agent frameworks, from generator 2 on: they start parallel work in loops, and keep state for ordered IDs.
'use strict';

const { code } = require('./rewrite.cjs');
const { RUNTIME } = require('./runtime.cjs');

/** @type {import('./rewrite.cjs').Rule[]} */
const AGENT_RULES = [
  {
    // The tools of the Vercel AI SDK.
    marker: '.execute.bind(',
    pattern: () => code`(?<=\(\{ execute: )<tool>\.execute\.bind\(<tool>\)(?=, input\b)`,
    rewrite: (text) => `${RUNTIME}.branched(${text},(_,call)=>"tool/"+call?.toolCallId)`,
  },
  {
    // LangGraph's tasks. A path holds the node's name, or the index of a `Send` or a call.
    marker: '.retry_policy',
    pattern: () => code`async function\s+(?!\$decree)<run>(?=\(<task>, <policy>[^()]*\) \{ (?:const|let|var) ID = <task>\.retry_policy \?\? <policy>)`,
    rewrite: (_, { run }) => `function ${run}(...$args)`
      + `{return ${RUNTIME}.branched($decree${run},(task)=>"node/"+task.path)(...$args)}`
      + `async function $decree${run}`,
  },
  {
    // LangGraph's checkpoint IDs.
    marker: 'nsecs:',
    pattern: () => code`(?<=\(ID\) )\{(?= let <now> = Date\.now\(\); (?:if \(|return) <now> <= ID[^]{1,300}?\(\{ clockseq(?:: ID)?, msecs(?:: ID)?, nsecs:)`,
    rewrite: () => `{const $decreeId=${RUNTIME}.checkpointId();if($decreeId)return $decreeId;`,
  },
  {
    // LangChain's copy of uuid, which spells infinity differently.
    marker: '.msecs',
    pattern: () => code`<state>\.msecs(?= \?\?= -1e400[^]{1,80}?<state>\.(?:nsecs|seq)\b)`,
    rewrite: (_, { state }) => `${RUNTIME}.localObject(${state},"orderedIds").msecs`,
  },
];

module.exports = { AGENT_RULES };

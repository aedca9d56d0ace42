/** What the dashboard calls the commands that the server advises. A command with other options is not listed, so it stays a command. */
const COMMANDS: Partial<Record<string, string>> = {
  'backup create': '“Back up now”',
  'backup list': 'the Backups tab',
  'backup test': '“Test restore”',
  'backup undelete': '“Keep backup”',
  'backup verify': '“Verify again”',
  'cluster allow': '“Network access”',
  'cluster list --deleted': 'the recycle bin',
  'cluster reindex': '“Rebuild indexes”',
  'cluster resize': '“Resize”',
  'cluster restart': '“Restart”',
  'cluster resync': '“Resync”',
  'cluster resync --rewind': '“Resync” with a rewind',
  'cluster settings': 'the Settings tab',
  'cluster start': '“Start”',
  'cluster undelete': '“Restore cluster”',
  'cluster upgrade --undo': '“Undo upgrade”',
  'coordination show': 'the Hosts page',
  'engine update': '“Check for updates”',
  'host add': '“Add host”',
  'host show': 'the Hosts page',
  'node add': '“Add node”',
  'node list': 'the Nodes tab',
  'notifier test': '“Send a test”',
  'operation abandon': '“Abandon” in Operations',
  'operation cancel': '“Cancel and undo” in Operations',
  'operation retry': '“Retry step” in Operations',
  'restore run --delta': '“Delta restore”',
  'restore undo': '“Undo restore”',
  'schedule resume': '“Resume”',
  'storage add': '“Add storage”',
  'storage check': '“Check now”',
  'storage repair': '“Repair”',
};

/** Options that stand in a sentence by themselves, and their fields in the dialogs. */
const OPTIONS: Partial<Record<string, string>> = {
  '--allow-data-loss': 'Promote even if recent writes may be lost',
  '--delta': 'Delta restore',
  '--gone': 'The machine is gone for good',
  '--keep-database': 'Other databases to keep',
  '--no-etcd': 'Do not install etcd',
  '--skip-final-backup': 'Skip the final backup',
  '--skip-safety-backup': 'Skip the safety backup',
};

function nameOf(command: string): string | undefined {
  const option = OPTIONS[command];
  if (option) return `“${option}”`;
  const words = command.replace(/^mainstay /, '').split(' ');
  return COMMANDS[words.filter((word, n) => n < 2 || word.startsWith('--')).join(' ')];
}

/** The server words its advice for the command line. This puts the names of buttons and pages in place of the commands. */
export function withButtonNames(text: string): string {
  // A command without backticks ends its sentence, and is matched so that its options stay as they are.
  return text.replace(/(\b(?:[Rr]un|add) )?(`[^`]+`|--[a-z-]+)|: mainstay .*/g, (all, verb?: string, command?: string) => {
    const name = command && nameOf(command.replaceAll('`', ''));
    if (!name) return all;
    return verb ? `${verb === 'Run ' ? 'Use' : 'use'} ${name}` : name;
  });
}

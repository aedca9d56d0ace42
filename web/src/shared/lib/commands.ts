/**
 * What the dashboard calls the commands that the server advises. A command with other options is not listed, so it stays a command.
 * `@` stands for the last argument, where it matters which node, host or session is meant.
 */
const COMMANDS: Partial<Record<string, string>> = {
  'backup control-plane --now': '“Back up now” on the Recovery kit page',
  'backup control-plane --save-kit': '“Save control-plane kit” on the Recovery kit page',
  'backup copy --storage': '“Copy to storage”@',
  'backup create': '“Back up now”',
  'backup create --stop-nodes': '“Back up now” with “Stop all nodes to back up messages”',
  'backup delete': '“Delete”@',
  'backup list': 'the Backups tab',
  'backup test': '“Test restore”',
  'backup undelete': '“Keep backup”',
  'backup verify': '“Verify again”',
  'cluster activity': 'the Activity page',
  'cluster activity --cancel': '“Cancel query”@',
  'cluster activity --terminate': '“Terminate session”@',
  'cluster allow': '“Network access”',
  'cluster attach': '“Attach cluster”',
  'cluster copy': '“Create staging copy”',
  'cluster create': '“Create cluster”',
  'cluster credentials': '“Connect”',
  'cluster delete --now': '“Delete permanently”',
  'cluster expire never': '“Never” in “Change expiry or refresh”',
  'cluster extensions': '“Add extension” in the Settings tab',
  'cluster extensions --create': '“Add extension”@ in the Settings tab',
  'cluster list --deleted': 'the recycle bin',
  'cluster pitr': '“Point-in-time recovery” in the Backups tab',
  'cluster pitr --storage': '“Change PITR”',
  'cluster pooling': '“Connection pooling” in the Settings tab',
  'cluster pooling off': '“Off” for pooling in the Settings tab',
  'cluster protect off': '“Termination protection” in the Overview tab',
  'cluster refresh': '“Refresh copy”',
  'cluster reindex': '“Rebuild indexes”',
  'cluster repair': '“Next steps” on the cluster’s page',
  'cluster replication sync': '“Sync” replication in the Settings tab',
  'cluster resize': '“Resize”',
  'cluster resize --cancel': '“Cancel resize” in the Nodes tab',
  'cluster restart': '“Restart”',
  'cluster restart --cancel': '“Cancel restart” in the Nodes tab',
  'cluster resync': '“Resync”',
  'cluster resync --node': '“Resync”@',
  'cluster resync --node --rewind': '“Resync”@ with a rewind',
  'cluster resync --rewind': '“Resync” with a rewind',
  'cluster rotate': '“Rotate credentials”',
  'cluster settings': 'the Settings tab',
  'cluster shards': '“Shards” in the Overview tab',
  'cluster shards --set': '“Change shards”',
  'cluster show': 'the Overview tab',
  'cluster slots --delete': '“Delete slot”@',
  'cluster slots --help': 'the Databases page',
  'cluster start': '“Start”',
  'cluster start --empty': '“Start empty”',
  'cluster stop': '“Stop”',
  'cluster storages': '“Change storages” in the Backups tab',
  'cluster tls': '“Network access”',
  'cluster undelete': '“Restore cluster”',
  'cluster upgrade': '“Upgrade”',
  'cluster upgrade --finalize': '“Finalize upgrade”',
  'cluster upgrade --to': '“Upgrade”@',
  'cluster upgrade --undo': '“Undo upgrade”',
  'coordination rebuild': '“Rebuild etcd”',
  'coordination show': 'the Hosts page',
  'db-user create': '“Create user”',
  'db-user enable': '“Enable”@',
  'db-user end-overlap': '“End old password”',
  'db-user list': 'the Users page',
  'db-user set': '“Change access and limits”',
  'db-user set --database': '“Change access and limits”',
  'engine update': '“Check for updates”',
  'host add': '“Add host”',
  'host drain': '“Drain”@',
  'host remove': '“Remove host”@',
  'host remove --destroy': '“Remove host”@ with “Destroy the machine”',
  'host remove --gone': '“Remove host”@ with “The machine is gone for good”',
  'host replace-gateway': '“Replace gateway”@',
  'host set --ssh': '“SSH login”@',
  'host show': 'the Hosts page',
  'host token': '“Add host”',
  'host upgrade --help': '“Upgrade hosts”',
  'member role': 'the Members page',
  'migration cutover': '“Cut over”',
  'node add': '“Add node”',
  'node add --host': '“Add node”',
  'node add --shard --host': '“Add node”',
  'node list': 'the Nodes tab',
  'node logs': '“Logs”@',
  'node metrics': 'the Metrics page',
  'node move': '“Move”@ in the Nodes tab',
  'node promote': '“Promote”@ in the Nodes tab',
  'node promote --allow-data-loss': '“Promote”@ with “Promote even if recent writes may be lost”',
  'node remove': '“Remove”@ in the Nodes tab',
  'node remove --allow-data-loss': '“Remove”@ with “Remove even if writes may be lost”',
  'node restart': '“Restart”@ in the Nodes tab',
  'notifier test': '“Send a test”',
  'operation abandon': '“Abandon” in Operations',
  'operation cancel': '“Cancel and undo” in Operations',
  'operation cancel --force': '“Interrupt” in Operations',
  'operation list': 'the Operations page',
  'operation retry': '“Retry step” in Operations',
  'operation show': 'the Operations page',
  'operation skip': '“Skip step” in Operations',
  'project recovery-key --rotate': '“Rotate key”',
  'provider add': '“Add provider”',
  'provider destroy-machine': '“Destroy machine”@',
  'provider machines': 'the Hosts page',
  'provider set --image': '“Edit” in the provider’s menu',
  'provider set --max-machines': '“Edit” in the provider’s menu',
  'rehearsal list': '“Recovery rehearsals” on the Recovery kit page',
  'rehearsal show': '“Recovery rehearsals” on the Recovery kit page',
  'restore extract': '“Single tables or keys” in “Restore”',
  'restore run --delta': '“Delta restore”',
  'restore run --to': '“Restore”@',
  'restore steps': '“Restore”',
  'restore undo': '“Undo restore”',
  'schedule resume': '“Resume”',
  'sso map': '“Map group”',
  'storage add': '“Add storage”',
  'storage add --region': '“Add storage”',
  'storage check': '“Check now”',
  'storage rekey': '“Change encryption key”@',
  'storage repair': '“Repair”',
  'storage retire': '“Retire”@',
  'storage set --access-key --secret-key-file': '“Change credentials”@',
  'storage set --access-key --secret-key-file --session-token-file': '“Change credentials”@',
  'storage set --host-key': '“Change credentials”@',
  'storage set --ssh-key-file': '“Change credentials”@',
  'storage use': '“Use for all clusters”@',
  'token list': 'the Tokens page',
};

/** Options that stand in a sentence by themselves, and their fields in the dialogs. */
const OPTIONS: Partial<Record<string, string>> = {
  '--allow-data-loss': 'Promote even if recent writes may be lost',
  '--delta': 'Delta restore',
  '--gone': 'The machine is gone for good',
  '--keep-database': 'Other databases to keep',
  '--latest': 'The present data',
  '--no-etcd': 'Do not install etcd',
  '--skip-final-backup': 'Skip the final backup',
  '--skip-safety-backup': 'Skip the safety backup',
  '--storage': 'Read from',
  '--terminate': 'Terminate session',
};

function nameOf(command: string): string | undefined {
  const option = command.startsWith('--') && OPTIONS[command];
  if (option) return `“${option}”`;
  const words = command.replace(/^mainstay /, '').split(' ');
  const key = words.filter((word, n) => n < 2 || word.startsWith('--') || (n > 2 && /^(on|off|never|sync|require)$/.test(word))).join(' ');
  // An argument in capitals is a placeholder.
  const target = words.slice(2).findLast((word) => /^[a-z\d]/.test(word));
  return Object.hasOwn(COMMANDS, key) ? COMMANDS[key]?.replace('@', target ? ` for ${target}` : '') : undefined;
}

/** These options only repeat the point in time that their sentence names. */
const POINT_IN_TIME = / \(--from-cluster \S+ --until [^)]+\)/g;

/** Elsewhere, this option is that of a promotion. */
const REMOVE_ANYWAY = /(?<=remove it anyway, use )--allow-data-loss/;

/** The server words its advice for the command line. This puts the names of buttons and pages in place of the commands. */
export function withButtonNames(text: string): string {
  // A command without backticks follows a colon and ends its clause. It is matched as a whole, so that it keeps its options if it stays.
  return text.replace(POINT_IN_TIME, '').replace(REMOVE_ANYWAY, '“Remove even if writes may be lost”').replace(/(\b(?:[Rr]un|add) )?(`[^`]+`|--[a-z-]+|(?<=: )mainstay .*?(?=[.;] |\.?$))/gm, (all, verb: string | undefined, command: string) => {
    const name = nameOf(command.replaceAll('`', ''));
    if (!name) return all;
    return verb || command.startsWith('mainstay') ? `${verb === 'Run ' ? 'Use' : 'use'} ${name}` : name;
  });
}

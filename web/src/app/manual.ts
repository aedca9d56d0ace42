import { useMatches, type MakeRouteMatchUnion } from '@tanstack/react-router';

export const MANUAL = '/docs/';

/** The section of the manual for each route. A route without a line is a type error, and `scripts/test_rendered_manual.py` looks for each section. */
const SECTIONS: Record<MakeRouteMatchUnion['fullPath'], string> = {
  '/': '',
  '/sign-in': 'run/sign-in-and-roles',
  '/sign-in/sso': 'run/single-sign-on',
  '/welcome': 'run/sign-in-and-roles#first-administrator',
  '/me': 'run/sign-in-and-roles#second-factor',
  '/users': 'run/sign-in-and-roles#users-members-and-tokens',
  '/sso': 'run/single-sign-on',
  '/cli-login': 'run/sign-in-and-roles#sign-in-on-the-command-line',
  '/p/$project': '',
  '/p/$project/': '',
  '/p/$project/alerts': 'run/alerts',
  '/p/$project/audit': 'run/sign-in-and-roles#audit-log',
  '/p/$project/backups': 'backups/backups',
  '/p/$project/bin': 'backups/retention#deleted-clusters',
  '/p/$project/groups': 'backups/group-backups',
  '/p/$project/hosts': 'hosts/several-hosts',
  '/p/$project/members': 'run/sign-in-and-roles#users-members-and-tokens',
  '/p/$project/operations': 'clusters/repair#stuck-operations',
  '/p/$project/recovery': 'backups/disaster-recovery',
  '/p/$project/storages': 'backups/backup-storage',
  '/p/$project/tokens': 'run/sign-in-and-roles#users-members-and-tokens',
  '/p/$project/clusters': '#create-a-first-cluster',
  '/p/$project/clusters/new': '#engines',
  '/p/$project/clusters/$cluster': '',
  '/p/$project/clusters/$cluster/': 'clusters/repair',
  '/p/$project/clusters/$cluster/access': 'run/network-access#allow-lists',
  '/p/$project/clusters/$cluster/activity': 'clusters/activity',
  '/p/$project/clusters/$cluster/audit': 'run/sign-in-and-roles#audit-log',
  '/p/$project/clusters/$cluster/backups': 'backups/backups',
  '/p/$project/clusters/$cluster/changes': 'backups/undo',
  '/p/$project/clusters/$cluster/data': 'clusters/browsing-data',
  '/p/$project/clusters/$cluster/databases': 'clusters/databases-and-users#databases',
  '/p/$project/clusters/$cluster/indices': 'clusters/topics-queues-and-indices#opensearch',
  '/p/$project/clusters/$cluster/logs': 'clusters/graphs-and-logs#logs',
  '/p/$project/clusters/$cluster/metrics': 'clusters/graphs-and-logs#graphs',
  '/p/$project/clusters/$cluster/nodes': 'clusters/promotion-and-failover',
  '/p/$project/clusters/$cluster/queues': 'clusters/topics-queues-and-indices#rabbitmq',
  '/p/$project/clusters/$cluster/restores': 'backups/restore',
  '/p/$project/clusters/$cluster/settings': 'clusters/settings',
  '/p/$project/clusters/$cluster/terminal': 'clusters/terminal',
  '/p/$project/clusters/$cluster/topics': 'clusters/topics-queues-and-indices#kafka',
  '/p/$project/clusters/$cluster/users': 'clusters/databases-and-users#users',
};

/** The address of the manual's section for the page in view. */
export function usePageHelp(): string {
  const route = useMatches({ select: (matches) => matches.at(-1)?.fullPath });
  return MANUAL + SECTIONS[route ?? '/'];
}
